"""The factory of ``explorer``."""

from sextant.telemetry.component import Signal, Stability, exporter
from sextant.telemetry.exporters.explorer.config import ExplorerConfig
from sextant.telemetry.exporters.explorer.exporter import Explorer

FACTORY = exporter("explorer", ExplorerConfig, Explorer, dict.fromkeys((Signal.TRACES, Signal.LOGS), Stability.BETA))
