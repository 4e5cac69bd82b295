"""The factory of ``cumulative_to_delta``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.cumulativetodelta.config import CumulativeToDeltaConfig
from sextant._systems.collector.processors.cumulativetodelta.converter import Converter


def build(_: Signal, config: CumulativeToDeltaConfig, settings: Settings, next_: Consumer) -> Converter:
    return Converter(config, settings, next_)


FACTORY = processor("cumulative_to_delta", CumulativeToDeltaConfig, build, {Signal.METRICS: Stability.BETA})
