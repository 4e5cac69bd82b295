"""The factory of the receiver ``kafka``."""

from sextant.telemetry.component import ALL_SIGNALS, receiver
from sextant.telemetry.receivers.kafka.config import KafkaReceiverConfig
from sextant.telemetry.receivers.kafka.receiver import KafkaReceiver

FACTORY = receiver("kafka", KafkaReceiverConfig, KafkaReceiver, ALL_SIGNALS)
