"""The factory of the exporter ``otlp``."""

from sextant.telemetry.component import ALL_SIGNALS, exporter
from sextant.telemetry.exporters.otlp.exporter import OTLPExporterConfig, build

FACTORY = exporter("otlp", OTLPExporterConfig, build, ALL_SIGNALS, aliases=("otlp_grpc",))
