"""The factory of ``zipkin``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.zipkin.receiver import ZipkinConfig, ZipkinReceiver

FACTORY = receiver("zipkin", ZipkinConfig, ZipkinReceiver, {Signal.TRACES: Stability.BETA})
