"""The metrics server, beside Prometheus."""
