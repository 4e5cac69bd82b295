"""Converts data points to metrics in Prometheus' protobuf exposition format."""

from collections.abc import Iterable
from typing import Any, Final

from sextant._systems.collector.exporters.prometheus.naming import DuplicateLabelError
from sextant._systems.collector.processors.buckets import Buckets
from tests.support.oracles.page_spans import LEAST_SCALE, MAX_SCALE, spans

COUNTER, GAUGE, SUMMARY, UNTYPED, HISTOGRAM = range(5)
"""The values of Prometheus' protobuf ``MetricType`` enum."""
_NUMBERS: Final = {COUNTER: "counter", GAUGE: "gauge", UNTYPED: "untyped"}
_SECOND: Final = 1_000_000_000


def write_point(metric: Any, kind: int, data: str, point: Any) -> None:
    """Write an OTLP data point's value into a Prometheus protobuf metric.

    ``kind`` is the Prometheus ``MetricType``, and ``data`` the OTLP data type, such as ``exponential_histogram``.

    Raises:
        DuplicateLabelError: Prometheus cannot represent the value.

    """
    if data == "exponential_histogram":
        _write_native(metric.histogram, point)
    elif kind == HISTOGRAM:
        _write_histogram(metric.histogram, point)
    elif kind == SUMMARY:
        metric.summary.sample_count = point.count
        metric.summary.sample_sum = point.sum
        for quantile, value in sorted(
            {quantile_value.quantile: quantile_value.value for quantile_value in point.quantile_values}.items()
        ):
            metric.summary.quantile.add(quantile=quantile, value=value)
        _write_time(metric.summary, "created_timestamp", point.start_time_unix_nano)
    else:
        number = getattr(metric, _NUMBERS[kind])
        number.value = getattr(point, point.WhichOneof("value") or "as_int")
        if kind == COUNTER:
            _write_time(number, "created_timestamp", point.start_time_unix_nano)
            for exemplar in list(point.exemplars)[-1:]:
                _write_exemplar(number.exemplar, exemplar)


def _write_histogram(histogram: Any, point: Any) -> None:
    histogram.sample_count = point.count
    histogram.sample_sum = point.sum
    counts = dict(reversed(list(zip(point.explicit_bounds, point.bucket_counts, strict=False))))
    total = 0
    for bound, count in sorted(counts.items()):
        total += count
        histogram.bucket.add(cumulative_count=total, upper_bound=bound)
    for exemplar in point.exemplars:
        value = _value(exemplar)
        bucket = next((bucket for bucket in histogram.bucket if value <= bucket.upper_bound), None)
        if bucket is None:
            bucket = histogram.bucket.add(cumulative_count=point.count, upper_bound=float("inf"))
        bucket.ClearField("exemplar")
        _write_exemplar(bucket.exemplar, exemplar)
    _write_time(histogram, "created_timestamp", point.start_time_unix_nano)


def _write_native(histogram: Any, point: Any) -> None:
    if point.scale < LEAST_SCALE:
        raise DuplicateLabelError(
            f"cannot convert exponential to native histogram: scale must be >= {LEAST_SCALE}, was {point.scale}"
        )
    if not point.HasField("sum"):
        raise DuplicateLabelError("cannot convert exponential to native histogram: sum is not set")
    histogram.sample_count = point.count
    histogram.sample_sum = point.sum
    histogram.schema = min(point.scale, MAX_SCALE)
    histogram.zero_threshold = point.zero_threshold
    histogram.zero_count = point.zero_count
    for name in ("positive", "negative"):
        found = spans(Buckets.of(getattr(point, name)).coarser(max(0, point.scale - MAX_SCALE)))
        for offset, length in found.spans:
            getattr(histogram, f"{name}_span").add(offset=offset, length=length)
        getattr(histogram, f"{name}_delta").extend(found.deltas)
    if not histogram.positive_span and not histogram.negative_span and not histogram.zero_threshold:
        # what tells an empty native histogram from a classic one
        histogram.positive_span.add(offset=0, length=0)
    for exemplar in point.exemplars:
        _write_exemplar(histogram.exemplars.add(), exemplar)
    _write_time(histogram, "created_timestamp", point.start_time_unix_nano)


def exemplar_labels(exemplar: Any) -> Iterable[tuple[str, str]]:
    """Yield an exemplar's ``trace_id`` and ``span_id`` labels, omitting IDs that are unset."""
    if any(exemplar.trace_id):
        yield "trace_id", exemplar.trace_id.hex()
    if any(exemplar.span_id):
        yield "span_id", exemplar.span_id.hex()


def _write_exemplar(target: Any, exemplar: Any) -> None:
    for name, value in exemplar_labels(exemplar):
        target.label.add(name=name, value=value)
    target.value = _value(exemplar)
    _write_time(target, "timestamp", exemplar.time_unix_nano)


def _value(exemplar: Any) -> float:
    return float(getattr(exemplar, exemplar.WhichOneof("value") or "as_int"))


def _write_time(target: Any, field: str, nanoseconds: int) -> None:
    if nanoseconds >= _SECOND:
        time = getattr(target, field)
        time.seconds, time.nanos = divmod(nanoseconds, _SECOND)
