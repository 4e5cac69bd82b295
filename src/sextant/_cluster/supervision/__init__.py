"""Supervising a local cluster: preflight checks, start-up, restarts, readiness and backups."""
