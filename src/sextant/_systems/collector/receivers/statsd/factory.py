"""The factory of ``statsd``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.statsd.config import StatsDConfig
from sextant._systems.collector.receivers.statsd.receiver import StatsD

FACTORY = receiver("statsd", StatsDConfig, StatsD, {Signal.METRICS: Stability.BETA})
