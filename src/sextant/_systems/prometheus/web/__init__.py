"""The metrics server's HTTP interface: Prometheus' API v1, federation and the web UI."""
