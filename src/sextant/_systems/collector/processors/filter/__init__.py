"""The ``filter`` processor, which drops telemetry that matches conditions."""
