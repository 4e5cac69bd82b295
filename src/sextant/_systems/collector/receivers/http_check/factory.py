"""The factory of the receiver ``http_check``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.http_check.config import HTTPCheckConfig
from sextant._systems.collector.receivers.http_check.receiver import HTTPCheck

FACTORY = receiver("http_check", HTTPCheckConfig, HTTPCheck, {Signal.METRICS: Stability.ALPHA})
