"""The factory of ``prometheus_simple``."""

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.prometheus_simple.receiver import SimpleConfig, build

FACTORY = receiver("prometheus_simple", SimpleConfig, build, {Signal.METRICS: Stability.BETA})
