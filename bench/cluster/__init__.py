"""A whole cluster: installation, start, idle cost, logs, console and backups."""
