"""Scrapes one target, as the receiver `prometheus` does."""
