"""The factory of ``batch``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.batch.batcher import BatchProcessor
from sextant._systems.collector.processors.batch.config import BatchConfig


def build(signal: Signal, config: BatchConfig, settings: Settings, next_: Consumer) -> BatchProcessor:
    del signal
    return BatchProcessor(config, settings, next_)


FACTORY = processor("batch", BatchConfig, build, dict.fromkeys(Signal, Stability.BETA))
