"""The receiver ``http_check``."""
