"""The factory of the exporter ``file``."""

from sextant.telemetry.component import ALL_SIGNALS, exporter
from sextant.telemetry.exporters.file.config import FileConfig
from sextant.telemetry.exporters.file.exporter import FileExporter

FACTORY = exporter("file", FileConfig, FileExporter, ALL_SIGNALS)
