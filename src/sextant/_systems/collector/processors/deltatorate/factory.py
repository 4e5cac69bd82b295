"""The ``delta_to_rate`` processor, which divides each delta by the length of its interval."""

import msgspec

from sextant._systems.collector.component import Config, Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.datapoints.processor import EncodedProcessor
from sextant._systems.collector.datapoints.temporality import ToRate
from sextant._systems.collector.wireplan.nodes import ITEM
from sextant._systems.collector.wireplan.steps import Edit


class DeltaToRateConfig(Config, frozen=True):
    """The names of the delta sums to convert."""

    metrics: list[str] = msgspec.field(default_factory=list)

    def __post_init__(self) -> None:
        if not self.metrics:
            raise ValueError("metric names are missing")


class RateConverter(EncodedProcessor):
    """Converts the named delta sums to gauges. A point without an interval gets the rate 0."""

    def __init__(self, _: Signal, config: DeltaToRateConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_, [Edit(ITEM, None, [ToRate(config.metrics, settings.logger)])])


FACTORY = processor("delta_to_rate", DeltaToRateConfig, RateConverter, {Signal.METRICS: Stability.ALPHA})
