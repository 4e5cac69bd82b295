"""The factory of the receiver ``kafka``."""

from sextant._systems.collector.component import ALL_SIGNALS, receiver
from sextant._systems.collector.receivers.kafka.config import KafkaReceiverConfig
from sextant._systems.collector.receivers.kafka.receiver import KafkaReceiver

FACTORY = receiver("kafka", KafkaReceiverConfig, KafkaReceiver, ALL_SIGNALS)
