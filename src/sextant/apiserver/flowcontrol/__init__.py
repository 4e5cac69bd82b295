"""API Priority and Fairness: FlowSchemas sort requests into priority levels, each with its share of the server's seats."""
