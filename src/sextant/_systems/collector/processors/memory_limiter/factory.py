"""The factory of ``memory_limiter``."""

from sextant._systems.collector.component import ALL_SIGNALS, Consumer, Settings, Signal, processor
from sextant._systems.collector.processors.memory_limiter.config import MemoryLimiterConfig
from sextant._systems.collector.processors.memory_limiter.limiter import MemoryLimiter


def build(signal: Signal, config: MemoryLimiterConfig, settings: Settings, next_: Consumer) -> MemoryLimiter:
    return MemoryLimiter(signal, config, settings, next_)


FACTORY = processor("memory_limiter", MemoryLimiterConfig, build, ALL_SIGNALS)
