"""The built-in processors, one folder each."""
