"""The factory of ``probabilistic_sampler``."""

from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.processors.probabilistic_sampler.config import SamplerConfig
from sextant._systems.collector.processors.probabilistic_sampler.sampler import Sampler


def build(signal: Signal, config: SamplerConfig, settings: Settings, next_: Consumer) -> Sampler:
    return Sampler(signal, config, settings, next_)


FACTORY = processor(
    "probabilistic_sampler",
    SamplerConfig,
    build,
    {Signal.TRACES: Stability.BETA, Signal.LOGS: Stability.ALPHA},
)
