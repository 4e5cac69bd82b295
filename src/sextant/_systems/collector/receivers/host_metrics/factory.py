"""The factory of ``host_metrics``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.host_metrics.receiver import HostMetrics, HostMetricsConfig

FACTORY = receiver("host_metrics", HostMetricsConfig, HostMetrics, {Signal.METRICS: Stability.BETA})
