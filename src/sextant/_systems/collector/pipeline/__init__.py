"""Builds and runs the component graph of the configured pipelines."""
