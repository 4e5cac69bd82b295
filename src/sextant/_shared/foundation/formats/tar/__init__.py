"""Streaming tar archives, for image layers and backups. ``tarfile`` takes several times the CPU for each member."""
