"""An operator in three releases, and a client that writes its objects without pause."""
