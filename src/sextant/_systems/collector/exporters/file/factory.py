"""The factory of the exporter ``file``."""

from sextant._systems.collector.component import ALL_SIGNALS, exporter
from sextant._systems.collector.exporters.file.config import FileConfig
from sextant._systems.collector.exporters.file.exporter import FileExporter

FACTORY = exporter("file", FileConfig, FileExporter, ALL_SIGNALS)
