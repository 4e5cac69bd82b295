"""The factory of ``prometheus``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.prometheus.config import PrometheusReceiverConfig
from sextant._systems.collector.receivers.prometheus.receiver import PrometheusReceiver

FACTORY = receiver("prometheus", PrometheusReceiverConfig, PrometheusReceiver, {Signal.METRICS: Stability.BETA})
