"""The factory of the receiver ``fluent_forward``."""

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.fluent_forward.receiver import FluentForward, FluentForwardConfig

FACTORY = receiver("fluent_forward", FluentForwardConfig, FluentForward, {Signal.LOGS: Stability.BETA})
