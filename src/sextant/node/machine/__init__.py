"""The machine as a member of the cluster: its Node object and its heartbeat."""
