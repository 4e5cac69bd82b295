"""Named snapshots of a cluster, kept in its data directory and restored in place."""
