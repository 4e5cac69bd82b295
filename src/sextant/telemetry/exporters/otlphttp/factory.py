"""The factory of the exporter ``otlphttp``."""

from sextant.telemetry.component import ALL_SIGNALS, exporter
from sextant.telemetry.exporters.otlphttp.exporter import OTLPHTTPExporterConfig, build

FACTORY = exporter("otlphttp", OTLPHTTPExporterConfig, build, ALL_SIGNALS)
