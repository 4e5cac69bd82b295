"""The factory of the receiver ``journald``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.journald.config import JournaldConfig
from sextant._systems.collector.receivers.journald.receiver import Journald

FACTORY = receiver("journald", JournaldConfig, Journald, {Signal.LOGS: Stability.ALPHA})
