"""How objects lie in the store: their keys, their bytes, their versions, their expiry."""
