"""The factory of ``explorer``."""

from sextant._systems.collector.component import Signal, Stability, exporter
from sextant._systems.collector.exporters.explorer.config import ExplorerConfig
from sextant._systems.collector.exporters.explorer.exporter import Explorer

FACTORY = exporter("explorer", ExplorerConfig, Explorer, dict.fromkeys((Signal.TRACES, Signal.LOGS), Stability.BETA))
