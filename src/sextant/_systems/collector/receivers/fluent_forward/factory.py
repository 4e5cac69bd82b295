"""The factory of the receiver ``fluent_forward``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.fluent_forward.receiver import FluentForward, FluentForwardConfig

FACTORY = receiver("fluent_forward", FluentForwardConfig, FluentForward, {Signal.LOGS: Stability.BETA})
