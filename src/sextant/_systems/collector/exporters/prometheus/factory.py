"""The factory of ``prometheus``."""

from sextant._systems.collector.component import Signal, Stability, exporter
from sextant._systems.collector.exporters.prometheus.config import PrometheusExporterConfig
from sextant._systems.collector.exporters.prometheus.exporter import build

FACTORY = exporter("prometheus", PrometheusExporterConfig, build, {Signal.METRICS: Stability.BETA})
