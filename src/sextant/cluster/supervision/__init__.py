"""The life of a cluster on this machine: checks, start, restarts, readiness and backups."""
