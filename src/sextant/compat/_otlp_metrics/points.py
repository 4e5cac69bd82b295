"""OTLP data points as Prometheus samples: the rules that the OTLP endpoint and the remote-write exporter share."""

import math
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality

from sextant.foundation.go.floats import format_float
from sextant.prometheus.otlptranslator.names import MetricKind

NO_VALUE: Final = 1
"""The data point flag for "no recorded value"."""
NANOSECONDS: Final = 1_000_000
"""Nanoseconds per millisecond."""
ZERO_THRESHOLD: Final = 1e-128
SCHEMAS: Final = range(-4, 9)
MAX_EXEMPLAR_CHARACTERS: Final = 128
"""Maximum total length of an exemplar's label names and values. Beyond it, only the trace labels are kept."""
_CUMULATIVE: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE


class ClassicSample(NamedTuple):
    """One sample of a summary or a classic histogram: its name's suffix, its own labels and its OTLP exemplars."""

    suffix: str
    labels: Mapping[str, str]
    value: float
    exemplars: Sequence[Any] = ()


def kind_of(metric: Any) -> MetricKind:
    """Classify an OTLP metric as counter, gauge or other, which determines the suffix of its Prometheus name."""
    data = metric.WhichOneof("data")
    if data == "sum" and metric.sum.is_monotonic:
        return MetricKind.COUNTER
    return MetricKind.GAUGE if data == "gauge" else MetricKind.OTHER


def type_of(metric: Any) -> str:
    """Return the Prometheus type, such as ``counter``, of an OTLP metric. The metric's ``data`` field must be set."""
    data: str = metric.WhichOneof("data")
    if data == "sum":
        return "counter" if metric.sum.is_monotonic else "gauge"
    return data.removeprefix("exponential_")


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


def summary_samples(point: Any) -> Iterator[ClassicSample]:
    yield ClassicSample("_sum", {}, point.sum)
    yield ClassicSample("_count", {}, float(point.count))
    for quantile in point.quantile_values:
        yield ClassicSample("", {"quantile": format_float(quantile.quantile)}, quantile.value)


def histogram_samples(point: Any) -> Iterator[ClassicSample]:
    """Convert an OTLP histogram point to ``_sum``, ``_count`` and cumulative ``_bucket`` samples.

    Each bucket gets the exemplars that fall into it.
    """
    if point.HasField("sum"):
        yield ClassicSample("_sum", {}, point.sum)
    yield ClassicSample("_count", {}, float(point.count))
    buckets: list[tuple[float, int, list[Any]]] = []
    total = 0
    for bound, count in zip(point.explicit_bounds, point.bucket_counts, strict=False):
        total += count
        if bound != math.inf:
            buckets.append((bound, total, []))
    buckets.append((math.inf, point.count, []))
    ascending = sorted(buckets, key=lambda bucket: bucket[0])
    for exemplar in point.exemplars:
        value = value_of(exemplar)
        index = -1 if math.isnan(value) else bisect_left(ascending, value, key=lambda bucket: bucket[0])
        ascending[min(index, len(ascending) - 1)][2].append(exemplar)
    for bound, count, exemplars in buckets:
        yield ClassicSample("_bucket", {"le": format_float(bound)}, float(count), exemplars)


def native_schema(scale: int) -> int:
    """Return the native histogram schema for the ``scale`` of an OTLP exponential histogram.

    A scale above the highest schema is reduced to it; each step down merges pairs of buckets.

    Raises:
        ValueError: the scale is too low.

    """
    if scale < SCHEMAS.start:
        raise ValueError(
            f"cannot convert exponential to native histogram. Scale must be >= {SCHEMAS.start}, was {scale}"
        )
    return min(scale, SCHEMAS.stop - 1)
