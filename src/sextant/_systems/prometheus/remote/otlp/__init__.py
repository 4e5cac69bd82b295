"""The OTLP metrics receiver of the metrics server."""
