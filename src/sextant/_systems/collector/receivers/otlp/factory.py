"""The factory of the receiver ``otlp``."""

from sextant._systems.collector.component import ALL_SIGNALS, receiver
from sextant._systems.collector.receivers.otlp.config import OTLPConfig
from sextant._systems.collector.receivers.otlp.receiver import OTLPReceiver

FACTORY = receiver("otlp", OTLPConfig, OTLPReceiver, ALL_SIGNALS)
