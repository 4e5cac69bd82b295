"""Writes metrics to a server with Prometheus' remote write."""
