"""The built-in exporters, one folder each."""
