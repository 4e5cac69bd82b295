"""The receiver ``fluent_forward``."""
