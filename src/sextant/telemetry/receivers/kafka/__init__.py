"""The receiver ``kafka``."""
