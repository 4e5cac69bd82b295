"""The processor ``log_dedup``."""
