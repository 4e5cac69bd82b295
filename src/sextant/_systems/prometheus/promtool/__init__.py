"""Prometheus' ``promtool``. Each command is a function that takes its arguments and returns the exit code."""
