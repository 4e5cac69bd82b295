"""The factory of ``transform``."""

from sextant.telemetry.component import Consumer, Settings, Signal, Stability, processor
from sextant.telemetry.processors.transform.config import TransformConfig
from sextant.telemetry.processors.transform.transform import Transform


def build(signal: Signal, config: TransformConfig, settings: Settings, next_: Consumer) -> Transform:
    return Transform(signal, config, settings, next_).enable_plan(settings.logger)


FACTORY = processor("transform", TransformConfig, build, dict.fromkeys(Signal, Stability.BETA))
