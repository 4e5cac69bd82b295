"""Storage of objects in the key-value store: key layout, encoding, versions and expiry."""
