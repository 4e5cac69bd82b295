"""The factory of the exporter ``otlphttp``."""

from sextant._systems.collector.component import ALL_SIGNALS, exporter
from sextant._systems.collector.exporters.otlphttp.exporter import OTLPHTTPExporterConfig, build

FACTORY = exporter("otlphttp", OTLPHTTPExporterConfig, build, ALL_SIGNALS)
