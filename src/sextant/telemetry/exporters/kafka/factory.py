"""The factory of the exporter ``kafka``."""

from sextant.telemetry.component import ALL_SIGNALS, exporter
from sextant.telemetry.exporters.kafka.config import KafkaExporterConfig
from sextant.telemetry.exporters.kafka.exporter import build

FACTORY = exporter("kafka", KafkaExporterConfig, build, ALL_SIGNALS)
