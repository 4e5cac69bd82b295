"""The factory of ``prometheus_simple``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.prometheus_simple.receiver import SimpleConfig, build

FACTORY = receiver("prometheus_simple", SimpleConfig, build, {Signal.METRICS: Stability.BETA})
