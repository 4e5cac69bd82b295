"""The factory of the receiver ``journald``."""

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.journald.config import JournaldConfig
from sextant.telemetry.receivers.journald.receiver import Journald

FACTORY = receiver("journald", JournaldConfig, Journald, {Signal.LOGS: Stability.ALPHA})
