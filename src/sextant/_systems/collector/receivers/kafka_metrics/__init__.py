"""The receiver ``kafka_metrics``."""
