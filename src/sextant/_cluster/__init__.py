"""Runs a cluster on this machine: the data directory, the process supervisor, rootless mode and system wiring."""
