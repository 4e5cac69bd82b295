"""The receiver ``journald``."""
