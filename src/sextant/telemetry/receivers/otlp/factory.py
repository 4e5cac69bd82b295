"""The factory of the receiver ``otlp``."""

from sextant.telemetry.component import ALL_SIGNALS, receiver
from sextant.telemetry.receivers.otlp.config import OTLPConfig
from sextant.telemetry.receivers.otlp.receiver import OTLPReceiver

FACTORY = receiver("otlp", OTLPConfig, OTLPReceiver, ALL_SIGNALS)
