"""The work of kubectl's verbs: talking to an API server and printing what it says."""
