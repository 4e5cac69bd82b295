"""The factory of ``batch``."""

from sextant.telemetry.component import Consumer, Settings, Signal, Stability, processor
from sextant.telemetry.processors.batch.batcher import BatchProcessor
from sextant.telemetry.processors.batch.config import BatchConfig


def build(signal: Signal, config: BatchConfig, settings: Settings, next_: Consumer) -> BatchProcessor:
    del signal
    return BatchProcessor(config, settings, next_)


FACTORY = processor("batch", BatchConfig, build, dict.fromkeys(Signal, Stability.BETA))
