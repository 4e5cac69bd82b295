"""The built-in extensions, one folder each."""
