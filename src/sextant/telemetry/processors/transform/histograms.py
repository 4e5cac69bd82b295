"""OTTL functions on histograms: percentiles, bucket merging, and conversion from exponential to explicit buckets."""

import itertools
import math
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import Histogram

from sextant.telemetry.ottl.context import Context, Expression, Getter
from sextant.telemetry.ottl.errors import EvalError
from sextant.telemetry.ottl.signature import (
    FLOAT,
    FLOAT_LIKE,
    STRING,
    Environment,
    Functions,
    Type,
    declare_builder,
    list_of,
    one_of,
    optional,
)
from sextant.telemetry.ottl.values import Value, float_text
from sextant.telemetry.processors.transform.metric_functions import DATA_POINTS, add_metric, copy_point, derived

HISTOGRAMS: Final[Functions] = {}
_EPSILON: Final = 1e-12


def _percentile(value: Value) -> float:
    number: float = FLOAT.convert(value)
    if not 0 < number < 100:
        raise EvalError(f"percentile must be greater than 0 and less than 100, got {float_text(number)}")
    return number


@declare_builder(
    HISTOGRAMS,
    "extract_percentile_metric",
    ("percentile", Type(_percentile, is_strict=True)),
    ("suffix", optional(STRING), None),
)
def build_extract_percentile(_: Environment, percentile: Expression, suffix: Expression) -> Getter:
    def run(context: Context) -> None:
        kind = context.metric.WhichOneof("data")
        if kind not in {"histogram", "exponential_histogram"}:
            return
        wanted, ending = percentile.get(context), suffix.get(context)
        name = f"p{float_text(wanted)}"
        made = derived(context.metric, f"_{name}" if ending is None else ending)
        made.description = f"{made.description} ({name})" if made.description else name
        made.gauge.SetInParent()
        find = _of_histogram if kind == "histogram" else _of_exponential
        for point in getattr(context.metric, kind).data_points:
            value = find(point, math.ceil(point.count * (wanted / 100))) if point.count else None
            if value is not None:
                copy_point(point, made.gauge.data_points.add()).as_double = value
        add_metric(context, made)

    return run


def _of_histogram(point: Any, target: int) -> float | None:
    """Return the value at rank ``target`` in a histogram data point, or None if it has no buckets.

    The value is interpolated linearly within its bucket.
    """
    counts, bounds = point.bucket_counts, point.explicit_bounds
    if not counts:
        return None
    if len(counts) != len(bounds) + 1:
        raise EvalError(
            f"calculating histogram percentile: malformed data: bucketCounts length ({len(counts)}) != explicitBounds"
            f" length ({len(bounds)}) + 1"
        )
    least: float | None = point.min if point.HasField("min") else None
    maximum: float | None = point.max if point.HasField("max") else None
    if not bounds:
        return None if least is None or maximum is None else float(least + target / counts[0] * (maximum - least))
    before = 0
    for index, count in enumerate(counts):
        if before + count >= target:
            low, high = _limits(bounds, index, least, maximum)
            return float(low + (target - before) / count * (high - low))
        before += count
    raise EvalError(f"calculating histogram percentile: malformed data: targetCount={target}, total count={before}")


def _limits(bounds: Sequence[float], index: int, least: float | None, maximum: float | None) -> tuple[float, float]:
    """Return a bucket's lower and upper bound. The outermost buckets end at the minimum and the maximum."""
    if index == 0:
        if least is not None and least < bounds[0]:
            return least, bounds[0]
        return min(0.0, bounds[0]), bounds[0]
    low = bounds[index - 1]
    if index < len(bounds):
        return low, bounds[index]
    return low, low if maximum is None or maximum <= low else maximum


def bucket_bound(index: int, scale: int) -> float:
    """Return the lower bound of a bucket of an exponential histogram."""
    return math.ldexp(1, index << -scale) if scale <= 0 else math.exp(index * math.ldexp(math.log(2), -scale))


def _of_exponential(point: Any, target: int) -> float | None:
    before = 0
    for index in reversed(range(len(point.negative.bucket_counts))):
        count = point.negative.bucket_counts[index]
        if before + count >= target:
            return -_logarithmic(point, point.negative.offset + index, 1 - (target - before) / count)
        before += count
    if before + point.zero_count >= target:
        low = 0.0 if point.positive.bucket_counts and not point.negative.bucket_counts else -point.zero_threshold
        high = 0.0 if point.negative.bucket_counts and not point.positive.bucket_counts else point.zero_threshold
        return float(low + (target - before) / point.zero_count * (high - low))
    before += point.zero_count
    for index, count in enumerate(point.positive.bucket_counts):
        if before + count >= target:
            return _logarithmic(point, point.positive.offset + index, (target - before) / count)
        before += count
    return None


def _logarithmic(point: Any, index: int, ratio: float) -> float:
    low, high = bucket_bound(index, point.scale), bucket_bound(index + 1, point.scale)
    return float(low * (high / low) ** ratio)


@declare_builder(
    DATA_POINTS,
    "merge_histogram_buckets",
    ("target_value", FLOAT_LIKE),
    ("method", one_of("method", "remove_explicit_bound", "limit_buckets"), "remove_explicit_bound"),
)
def build_merge_buckets(_: Environment, target_value: Expression, method: Expression) -> Getter:
    if target_value.is_constant and method.is_constant:
        _check_target(target_value.constant, method.constant)

    def run(context: Context) -> None:
        point = context.point
        if not context.metric.HasField("histogram") or len(point.bucket_counts) != len(point.explicit_bounds) + 1:
            return
        wanted, how = target_value.get(context), method.get(context)
        _check_target(wanted, how)
        _merge(point, _kept_bounds(list(point.explicit_bounds), wanted, how))

    return run


def _check_target(value: float | None, method: str) -> None:
    if value is None:
        raise EvalError("target_value must not be nil")
    if method == "limit_buckets" and (value < 1 or not value.is_integer()):
        raise EvalError(f'target_value must be a positive integer when method is "{method}", got {float_text(value)}')


def _kept_bounds(bounds: list[float], wanted: float, method: str) -> list[int]:
    """Return the indexes of the bucket bounds that remain after merging buckets by ``method``.

    ``wanted`` is the bound to remove for ``remove_explicit_bound``, and otherwise the maximum number of buckets.
    """
    if method == "remove_explicit_bound":
        gone = next((place for place, bound in enumerate(bounds) if abs(bound - wanted) < _EPSILON), None)
        return [place for place in range(len(bounds)) if place != gone]
    buckets = len(bounds) + 1
    if buckets <= wanted or bounds != sorted(set(bounds)):
        return list(range(len(bounds)))
    size = math.ceil(buckets / wanted)
    return list(range(size - 1, len(bounds), size))


def _merge(point: Any, kept: list[int]) -> None:
    if len(kept) == len(point.explicit_bounds):
        return
    counts, bounds = list(point.bucket_counts), list(point.explicit_bounds)
    edges = [0, *(place + 1 for place in kept), len(counts)]
    point.bucket_counts[:] = [sum(counts[start:end]) for start, end in itertools.pairwise(edges)]
    point.explicit_bounds[:] = [bounds[place] for place in kept]


def _bounds(value: Value) -> list[float]:
    bounds: list[float] = list_of(FLOAT).convert(value)
    if not bounds or any(low >= high for low, high in itertools.pairwise(bounds)):
        raise EvalError("explicit bounds must be a non-empty, strictly increasing list")
    return bounds


@declare_builder(
    HISTOGRAMS,
    "convert_exponential_histogram_to_histogram",
    ("distribution", one_of("distribution algorithm", "upper", "midpoint", "uniform", "random")),
    ("explicit_bounds", Type(_bounds, is_strict=True)),
)
def build_convert_exponential(
    environment: Environment, distribution: Expression, explicit_bounds: Expression
) -> Getter:
    def run(context: Context) -> None:
        metric = context.metric
        if not metric.HasField("exponential_histogram"):
            return
        how, bounds = distribution.get(context), explicit_bounds.get(context)
        made = Histogram(aggregation_temporality=metric.exponential_histogram.aggregation_temporality)
        for source in metric.exponential_histogram.data_points:
            point = copy_point(source, made.data_points.add(count=source.count, flags=source.flags))
            for name in ("sum", "min", "max"):
                if source.HasField(name):
                    setattr(point, name, getattr(source, name))
            point.exemplars.extend(source.exemplars)
            point.explicit_bounds.extend(bounds)
            point.bucket_counts.extend(_spread(source, how, bounds, environment))
        metric.histogram.CopyFrom(made)

    return run


def _spread(source: Any, how: str, bounds: list[float], environment: Environment) -> list[int]:
    counts = [0] * (len(bounds) + 1)
    for low, high, count in _buckets(source):
        if how in {"upper", "midpoint"}:
            counts[bisect_left(bounds, high if how == "upper" else (low + high) / 2)] += count
            continue
        # shares are fractions of 2**64; those of "uniform" are rounded up
        remainder = int.from_bytes(environment.random(8), "big") if how == "random" else 2**64 - 1
        given = 0
        for place in range(bisect_left(bounds, low), len(counts)):
            end = min(high, bounds[place]) if place < len(bounds) else high
            share = (
                count
                if end >= high
                else min(count, (count * int((end - low) / (high - low) * 2**64) + remainder) >> 64)
            )
            counts[place] += max(0, share - given)
            given = max(given, share)
            if end >= high:
                break
    return counts


def _buckets(source: Any) -> Iterator[tuple[float, float, int]]:
    """Return the buckets with their bounds, from the lowest value to the highest."""
    for index, count in reversed(list(enumerate(source.negative.bucket_counts, source.negative.offset))):
        if count:
            yield -bucket_bound(index + 1, source.scale), -bucket_bound(index, source.scale), count
    if source.zero_count:
        yield -source.zero_threshold, source.zero_threshold, source.zero_count
    for index, count in enumerate(source.positive.bucket_counts, source.positive.offset):
        if count:
            yield bucket_bound(index, source.scale), bucket_bound(index + 1, source.scale), count
