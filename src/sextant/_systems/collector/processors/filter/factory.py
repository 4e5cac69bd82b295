"""The factory of ``filter``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.filter.config import FilterConfig
from sextant._systems.collector.processors.filter.filter import Filter


def build(signal: Signal, config: FilterConfig, settings: Settings, next_: Consumer) -> Filter:
    return Filter(signal, config, settings, next_).enable_plan(settings.logger)


FACTORY = processor("filter", FilterConfig, build, dict.fromkeys(Signal, Stability.BETA))
