"""The factory of the processor ``log_dedup``."""

from sextant._systems.collector.component import Signal, Stability, processor
from sextant._systems.collector.processors.log_dedup.config import LogDedupConfig
from sextant._systems.collector.processors.log_dedup.processor import LogDedup

FACTORY = processor("log_dedup", LogDedupConfig, LogDedup, {Signal.LOGS: Stability.ALPHA})
