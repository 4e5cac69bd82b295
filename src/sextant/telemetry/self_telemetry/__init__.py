"""The collector's telemetry of itself, as ``service::telemetry`` configures it."""
