"""The factory of ``attributes``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.attributes.attributes import Attributes
from sextant._systems.collector.processors.attributes.config import AttributesConfig


def build(signal: Signal, config: AttributesConfig, settings: Settings, next_: Consumer) -> Attributes:
    return Attributes(signal, config, next_).enable_plan(settings.logger)


FACTORY = processor("attributes", AttributesConfig, build, dict.fromkeys(Signal, Stability.BETA))
