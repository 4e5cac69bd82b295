"""Formats of text and data, and regular expressions."""
