"""The exporter ``kafka``."""
