"""The factory of ``tail_sampling``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.tail_sampling.config import TailSamplingConfig
from sextant._systems.collector.processors.tail_sampling.sampler import TailSampler


def build(_: Signal, config: TailSamplingConfig, settings: Settings, next_: Consumer) -> TailSampler:
    return TailSampler(config, settings, next_)


FACTORY = processor("tail_sampling", TailSamplingConfig, build, {Signal.TRACES: Stability.BETA})
