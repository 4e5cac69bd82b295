"""The factory of the receiver ``otlp_json_file``."""

from sextant._systems.collector.component import ALL_SIGNALS, Stability, receiver
from sextant._systems.collector.receivers.otlp_json_file.receiver import OTLPJSONFile, OTLPJSONFileConfig

FACTORY = receiver("otlp_json_file", OTLPJSONFileConfig, OTLPJSONFile, dict.fromkeys(ALL_SIGNALS, Stability.ALPHA))
