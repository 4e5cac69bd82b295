"""The ``metrics_transform`` processor: selects metrics, and updates, copies, combines or regroups them."""

from sextant._systems.collector.collector import VERSION
from sextant._systems.collector.component import Consumer, Settings, Signal, Stability, processor
from sextant._systems.collector.datapoints.processor import EncodedProcessor
from sextant._systems.collector.datapoints.transforms import Rule, Transforms
from sextant._systems.collector.processors.metricstransform.config import MetricsTransformConfig


class MetricsTransformer(EncodedProcessor):
    """Applies the transforms to each scope of a payload. Nothing is aggregated across scopes or payloads."""

    drops = True

    def __init__(self, _: Signal, config: MetricsTransformConfig, settings: Settings, next_: Consumer) -> None:
        rules = [Rule(transform, VERSION, settings.logger) for transform in config.transforms]
        super().__init__(next_, [Transforms(rules)])


FACTORY = processor("metrics_transform", MetricsTransformConfig, MetricsTransformer, {Signal.METRICS: Stability.BETA})
