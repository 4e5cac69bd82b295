"""The factory of ``span_metrics``."""

from sextant._systems.collector.component import Outlets, Settings, Signal, Stability, connector
from sextant._systems.collector.connectors.span_metrics.config import SpanMetricsConfig
from sextant._systems.collector.connectors.span_metrics.span_metrics import SpanMetrics


def build(source: Signal, target: Signal, config: SpanMetricsConfig, settings: Settings, next_: Outlets) -> SpanMetrics:
    del source, target
    return SpanMetrics(config, settings, next_)


FACTORY = connector("span_metrics", SpanMetricsConfig, build, {(Signal.TRACES, Signal.METRICS): Stability.ALPHA})
