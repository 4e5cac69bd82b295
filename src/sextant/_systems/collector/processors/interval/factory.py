"""The factory of ``interval``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.interval.config import IntervalConfig
from sextant._systems.collector.processors.interval.interval import Interval


def build(_: Signal, config: IntervalConfig, settings: Settings, next_: Consumer) -> Interval:
    return Interval(config, settings, next_)


FACTORY = processor("interval", IntervalConfig, build, {Signal.METRICS: Stability.ALPHA})
