"""The collector's internal telemetry, configured by ``service::telemetry``."""
