"""The factory of ``carbon``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.carbon.config import CarbonConfig
from sextant._systems.collector.receivers.carbon.receiver import Carbon

FACTORY = receiver("carbon", CarbonConfig, Carbon, {Signal.METRICS: Stability.ALPHA})
