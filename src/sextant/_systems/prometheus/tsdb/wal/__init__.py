"""The write-ahead log (WAL), from which the head is restored after a restart."""
