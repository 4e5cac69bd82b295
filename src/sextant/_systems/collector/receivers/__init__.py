"""The built-in receivers, one folder each."""
