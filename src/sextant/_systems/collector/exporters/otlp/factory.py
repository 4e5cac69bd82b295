"""The factory of the exporter ``otlp``."""

from sextant._systems.collector.component import ALL_SIGNALS, exporter
from sextant._systems.collector.exporters.otlp.exporter import OTLPExporterConfig, build

FACTORY = exporter("otlp", OTLPExporterConfig, build, ALL_SIGNALS, aliases=("otlp_grpc",))
