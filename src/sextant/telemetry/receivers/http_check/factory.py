"""The factory of the receiver ``http_check``."""

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.http_check.config import HTTPCheckConfig
from sextant.telemetry.receivers.http_check.receiver import HTTPCheck

FACTORY = receiver("http_check", HTTPCheckConfig, HTTPCheck, {Signal.METRICS: Stability.ALPHA})
