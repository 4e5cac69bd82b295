"""A cluster on this machine: its data directory, supervisor, rootless node and the wiring of its systems."""
