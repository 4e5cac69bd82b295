"""OS helpers for the runtime: mounts, file descriptors, on-disk records and locks."""
