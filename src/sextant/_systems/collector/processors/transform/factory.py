"""The factory of ``transform``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.transform.config import TransformConfig
from sextant._systems.collector.processors.transform.transform import Transform


def build(signal: Signal, config: TransformConfig, settings: Settings, next_: Consumer) -> Transform:
    return Transform(signal, config, settings, next_).enable_plan(settings.logger)


FACTORY = processor("transform", TransformConfig, build, dict.fromkeys(Signal, Stability.BETA))
