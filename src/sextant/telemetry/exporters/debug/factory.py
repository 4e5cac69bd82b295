"""The factory of ``debug``."""

from sextant.telemetry.component import ALL_SIGNALS, exporter
from sextant.telemetry.exporters.debug.exporter import DebugConfig, DebugExporter

FACTORY = exporter("debug", DebugConfig, DebugExporter, ALL_SIGNALS)
