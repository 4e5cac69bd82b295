"""The factory of ``jaeger``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.jaeger.config import JaegerConfig
from sextant._systems.collector.receivers.jaeger.receiver import JaegerReceiver

FACTORY = receiver("jaeger", JaegerConfig, JaegerReceiver, {Signal.TRACES: Stability.BETA})
