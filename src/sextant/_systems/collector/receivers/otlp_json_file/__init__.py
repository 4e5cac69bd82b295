"""The receiver ``otlp_json_file``."""
