"""Resource usage of the node and its pods, as the summary API and as Prometheus metrics."""
