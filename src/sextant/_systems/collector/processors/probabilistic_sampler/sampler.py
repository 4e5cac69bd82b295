"""The probabilistic sampler: compares each item's randomness with a threshold, allowing priority overrides."""

from functools import cache, partial
from typing import Final

from sextant._systems.collector.component import Consumer, Level, Settings, Signal
from sextant._systems.collector.meter import Series
from sextant._systems.collector.ottl.walk import ITEMS
from sextant._systems.collector.processors.probabilistic_sampler.config import SamplerConfig
from sextant._systems.collector.processors.probabilistic_sampler.decision import IsUnsampled
from sextant._systems.collector.wireplan.nodes import ITEM
from sextant._systems.collector.wireplan.processor import PlannedProcessor
from sextant._systems.collector.wireplan.steps import Drop

_COUNTERS: Final = {Signal.TRACES: "spans_processed", Signal.LOGS: "logs_sampled"}


class Sampler(PlannedProcessor):
    """Drops unsampled items, and records the sampling threshold in the others."""

    drops = True
    needs = Level.COUNT

    def __init__(self, signal: Signal, config: SamplerConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._signal = signal
        self._meter = settings.meter
        report = partial(settings.logger.debug, "%s sampler: %s", signal)
        self.steps = [Drop({ITEM: IsUnsampled(config, signal is Signal.TRACES, cache(self._counter), report)})]

    def _counter(self, policy: str, is_kept: bool) -> Series:
        name = f"otelcol_processor_probabilistic_sampler_count_{_COUNTERS[self._signal]}"
        text = f"Count of {ITEMS[self._signal].replace('_', ' ')} that were sampled or not"
        return self._meter.counter(name, text, policy=policy, sampled=str(is_kept).lower())
