"""The pod lifecycle from admission to removal: pod workers, container start, probes and status reporting."""
