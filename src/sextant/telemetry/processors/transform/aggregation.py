"""Functions that merge the data points of a metric."""

from collections.abc import Callable, Hashable, Sequence
from statistics import median
from typing import Any, Final

from sextant.telemetry.ottl.context import Context, Expression, Getter
from sextant.telemetry.ottl.errors import EvalError
from sextant.telemetry.ottl.signature import (
    STRING,
    Environment,
    Functions,
    declare_builder,
    list_of,
    one_of,
    optional,
)
from sextant.telemetry.ottl.values import Map, get_value, raw, to_json

AGGREGATION: Final[Functions] = {}
_MOST_BUCKETS: Final = 16384
_DELTA: Final = 1
_COMBINE: Final[dict[str, Callable[[Sequence[float]], float]]] = {
    "sum": sum,
    "max": max,
    "min": min,
    "mean": lambda values: sum(values) / len(values),
    "median": median,
    "count": len,
}
_FUNCTION: Final = ("function", one_of("aggregation function", *_COMBINE))


def aggregate(metric: Any, function: str) -> None:
    """Merge a metric's data points that have the same attributes and time into the first of them.

    ``function`` names how numbers are aggregated. Histograms are always summed.
    """
    kind = metric.WhichOneof("data")
    if kind not in {"gauge", "sum", "histogram", "exponential_histogram"}:
        return
    data = getattr(metric, kind)
    is_delta = getattr(data, "aggregation_temporality", 0) == _DELTA
    groups: dict[Hashable, list[Any]] = {}
    for point in data.data_points:
        groups.setdefault(_key(point, kind, is_delta=is_delta), []).append(point)
    if len(groups) == len(data.data_points) and function != "count":
        return
    for points in groups.values():
        if kind in {"gauge", "sum"}:
            _merge_numbers(points, _COMBINE[function])
        else:
            _merge_histograms(points)
    kept = type(metric)()
    getattr(kept, kind).data_points.extend(points[0] for points in groups.values())
    del data.data_points[:]
    data.data_points.extend(getattr(kept, kind).data_points)


def _key(point: Any, kind: str, *, is_delta: bool) -> Hashable:
    start = point.start_time_unix_nano if is_delta else 0
    key: tuple[Hashable, ...] = (to_json(Map(point.attributes)), point.time_unix_nano, start)
    if "histogram" in kind:
        key = (*key, point.HasField("min"), point.HasField("max"), point.flags)
    if kind == "histogram":
        return (*key, tuple(point.explicit_bounds))
    if kind == "exponential_histogram":
        return (*key, point.scale)
    return key


def _merge_numbers(points: Sequence[Any], combine: Callable[[Sequence[float]], float]) -> None:
    first = points[0]
    is_integer = first.HasField("as_int")
    result = combine([point.as_int if point.HasField("as_int") else point.as_double for point in points])
    if is_integer:
        first.as_int = int(result)
    else:
        first.as_double = result
    first.start_time_unix_nano = min(point.start_time_unix_nano for point in points)
    for point in points[1:]:
        first.exemplars.extend(point.exemplars)


def _merge_histograms(points: Sequence[Any]) -> None:
    first = points[0]
    for point in points[1:]:
        first.count += point.count
        if first.HasField("sum") and point.HasField("sum"):
            first.sum += point.sum
        elif point.count:
            first.ClearField("sum")
        if first.HasField("min"):
            first.min = min(first.min, point.min)
        if first.HasField("max"):
            first.max = max(first.max, point.max)
        first.start_time_unix_nano = min(first.start_time_unix_nano, point.start_time_unix_nano)
        first.exemplars.extend(point.exemplars)
        if "explicit_bounds" in first.DESCRIPTOR.fields_by_name:
            _add_counts(first.bucket_counts, point.bucket_counts)
            continue
        first.zero_count += point.zero_count
        _add_buckets(first.positive, point.positive)
        _add_buckets(first.negative, point.negative)


def _add_buckets(target: Any, source: Any) -> None:
    if not source.bucket_counts:
        return
    if not target.bucket_counts:
        target.offset = source.offset
    shift = source.offset - target.offset
    if abs(shift) + len(target.bucket_counts) > _MOST_BUCKETS:
        raise EvalError(f"exponential histograms that lie {abs(shift)} buckets apart cannot be merged")
    target.bucket_counts[:] = [0] * -shift + list(target.bucket_counts)
    target.offset = min(target.offset, source.offset)
    _add_counts(target.bucket_counts, [0] * shift + list(source.bucket_counts))


def _add_counts(target: Any, source: Sequence[int]) -> None:
    target.extend([0] * (len(source) - len(target)))
    target[: len(source)] = [count + more for count, more in zip(target, source, strict=False)]


def _mergeable_points(metric: Any, editor: str) -> Any:
    """Return a metric's data points. Those of a summary are refused: relabelled, they would be duplicates."""
    kind = metric.WhichOneof("data")
    if kind == "summary":
        raise EvalError(f"{editor} does not support aggregating Summary metrics")
    return () if kind is None else getattr(metric, kind).data_points


@declare_builder(AGGREGATION, "aggregate_on_attributes", _FUNCTION, ("attributes", optional(list_of(STRING)), None))
def build_aggregate_on_attributes(_: Environment, function: Expression, attributes: Expression) -> Getter:
    def run(context: Context) -> None:
        points, kept = _mergeable_points(context.metric, "aggregate_on_attributes"), attributes.get(context)
        if kept is not None:
            names = set(kept)
            for point in points:
                Map(point.attributes).keep_if(lambda pair: pair.key in names)
        aggregate(context.metric, function.get(context))

    return run


@declare_builder(
    AGGREGATION,
    "aggregate_on_attribute_value",
    _FUNCTION,
    ("attribute", STRING),
    ("values", list_of(STRING)),
    ("new_value", STRING),
)
def build_aggregate_on_value(
    _: Environment, function: Expression, attribute: Expression, values: Expression, new_value: Expression
) -> Getter:
    def run(context: Context) -> None:
        known = set(values.get(context))
        for point in _mergeable_points(context.metric, "aggregate_on_attribute_value"):
            found = Map(point.attributes).find(attribute.get(context))
            if found is not None and isinstance(get_value(found), str) and raw(get_value(found)) in known:
                found.string_value = new_value.get(context)
        aggregate(context.metric, function.get(context))

    return run
