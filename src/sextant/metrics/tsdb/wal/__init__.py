"""The write-ahead log: what restores a head after a restart."""
