"""Vectorized range functions: all windows of many float series at once."""
