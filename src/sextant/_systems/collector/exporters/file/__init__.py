"""Writes telemetry to files."""
