"""The factory of ``count``."""

from sextant._systems.collector.component import Outlets, Settings, Signal, Stability, connector
from sextant._systems.collector.connectors.count.config import CountConfig
from sextant._systems.collector.connectors.count.count import Count


def build(source: Signal, target: Signal, config: CountConfig, settings: Settings, next_: Outlets) -> Count:
    del target
    return Count(source, config, settings, next_)


FACTORY = connector("count", CountConfig, build, {(signal, Signal.METRICS): Stability.ALPHA for signal in Signal})
