"""The built-in diagnosis rules, one per module."""
