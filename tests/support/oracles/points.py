"""OTLP data points as Prometheus' values, exemplars and native histograms."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality

from sextant._shared.promlib.prompb import V1
from sextant._systems.collector.processors.buckets import Buckets
from tests.support.oracles.page_spans import MAX_SCALE, spans

ZERO_THRESHOLD: Final = 1e-128
MAX_EXEMPLAR_CHARACTERS: Final = 128
_CUMULATIVE: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE


def is_cumulative(data: Any) -> bool:
    """Whether OTLP metric data has cumulative temporality, which Prometheus requires.

    Gauges and summaries have no temporality, and always qualify.
    """
    return bool(getattr(data, "aggregation_temporality", _CUMULATIVE) == _CUMULATIVE)


def value_of(message: Any) -> float:
    """Return the value of a number data point or an exemplar."""
    return float(message.as_int if message.WhichOneof("value") == "as_int" else message.as_double)


def exemplar_labels(exemplar: Any, attributes: Mapping[str, str]) -> dict[str, str]:
    """Return an exemplar's labels: ``trace_id`` and ``span_id``, then its attributes if they fit the length limit."""
    ids = {"trace_id": exemplar.trace_id, "span_id": exemplar.span_id}
    trace = {name: value.hex() for name, value in ids.items() if any(value)}
    labels = trace | {name: value for name, value in attributes.items() if name not in trace}
    return labels if sum(len(name) + len(value) for name, value in labels.items()) <= MAX_EXEMPLAR_CHARACTERS else trace


class NativeHistogram(NamedTuple):
    schema: int
    count: int
    sum: float
    zero_count: int
    zero_threshold: float
    positive: tuple
    negative: tuple


def native_histogram(point):
    """Convert a data point of an exponential histogram."""
    schema = min(point.scale, MAX_SCALE)
    sides = [spans(Buckets.of(side).coarser(point.scale - schema)) for side in (point.positive, point.negative)]
    positive, negative = ((side.spans, side.deltas) for side in sides)
    threshold = point.zero_threshold or ZERO_THRESHOLD
    return NativeHistogram(schema, point.count, point.sum, point.zero_count, threshold, positive, negative)


def decoded_histogram(encoded):
    """Read a histogram of a remote write request."""
    message = V1["Histogram"].FromString(encoded)
    assert not message.custom_values
    positive = [(span.offset, span.length) for span in message.positive_spans], list(message.positive_deltas)
    negative = [(span.offset, span.length) for span in message.negative_spans], list(message.negative_deltas)
    zeros = message.zero_count_int, message.zero_threshold
    return NativeHistogram(message.schema, message.count_int, message.sum, *zeros, positive, negative)
