"""The factory of ``prometheus_remote_write``."""

from sextant._systems.collector.component import Signal, Stability, exporter
from sextant._systems.collector.exporters.prometheusremotewrite.config import PrometheusRemoteWriteConfig
from sextant._systems.collector.exporters.prometheusremotewrite.exporter import RemoteWriteExporter

FACTORY = exporter(
    "prometheus_remote_write", PrometheusRemoteWriteConfig, RemoteWriteExporter, {Signal.METRICS: Stability.BETA}
)
