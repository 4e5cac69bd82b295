"""The factory of ``groupbyattrs``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.groupbyattrs.config import GroupByAttrsConfig
from sextant._systems.collector.processors.groupbyattrs.grouper import Grouper


def build(_: Signal, config: GroupByAttrsConfig, settings: Settings, next_: Consumer) -> Grouper:
    return Grouper(config, settings, next_)


FACTORY = processor("groupbyattrs", GroupByAttrsConfig, build, dict.fromkeys(Signal, Stability.BETA))
