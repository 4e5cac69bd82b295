"""The factory of ``receiver_creator``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.receiver_creator.config import CreatorConfig
from sextant._systems.collector.receivers.receiver_creator.receiver import ReceiverCreator

FACTORY = receiver("receiver_creator", CreatorConfig, ReceiverCreator, dict.fromkeys(Signal, Stability.ALPHA))
