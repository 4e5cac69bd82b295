"""The factory of the exporter ``kafka``."""

from sextant._systems.collector.component import ALL_SIGNALS, exporter
from sextant._systems.collector.exporters.kafka.config import KafkaExporterConfig
from sextant._systems.collector.exporters.kafka.exporter import build

FACTORY = exporter("kafka", KafkaExporterConfig, build, ALL_SIGNALS)
