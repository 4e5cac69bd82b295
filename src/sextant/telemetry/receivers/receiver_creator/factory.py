"""The factory of ``receiver_creator``."""

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.receiver_creator.config import CreatorConfig
from sextant.telemetry.receivers.receiver_creator.receiver import ReceiverCreator

FACTORY = receiver("receiver_creator", CreatorConfig, ReceiverCreator, dict.fromkeys(Signal, Stability.ALPHA))
