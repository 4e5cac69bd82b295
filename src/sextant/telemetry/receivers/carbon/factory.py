"""The factory of ``carbon``."""

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.carbon.config import CarbonConfig
from sextant.telemetry.receivers.carbon.receiver import Carbon

FACTORY = receiver("carbon", CarbonConfig, Carbon, {Signal.METRICS: Stability.ALPHA})
