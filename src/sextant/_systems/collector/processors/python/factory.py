"""The factory of ``python``."""

from sextant._systems.collector.component import Signal, Stability, processor
from sextant._systems.collector.processors.python.config import PythonConfig
from sextant._systems.collector.processors.python.processor import PythonProcessor

FACTORY = processor("python", PythonConfig, PythonProcessor, dict.fromkeys(Signal, Stability.BETA))
