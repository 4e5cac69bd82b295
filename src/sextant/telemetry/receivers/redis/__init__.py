"""The receiver ``redis``."""
