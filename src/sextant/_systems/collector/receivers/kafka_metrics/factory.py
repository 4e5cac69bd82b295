"""The factory of the receiver ``kafka_metrics``."""

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.kafka_metrics.receiver import KafkaMetrics, KafkaMetricsConfig

FACTORY = receiver("kafka_metrics", KafkaMetricsConfig, KafkaMetrics, {Signal.METRICS: Stability.BETA})
