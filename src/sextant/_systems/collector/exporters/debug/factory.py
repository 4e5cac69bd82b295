"""The factory of ``debug``."""

from sextant._systems.collector.component import ALL_SIGNALS, exporter
from sextant._systems.collector.exporters.debug.exporter import DebugConfig, DebugExporter

FACTORY = exporter("debug", DebugConfig, DebugExporter, ALL_SIGNALS)
