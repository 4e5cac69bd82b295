"""The ``debug`` exporter, which prints telemetry in human-readable form."""
