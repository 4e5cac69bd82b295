"""Merges the data points of a metric, for ``transform`` and ``metrics_transform``."""

import math
from typing import Final, cast

from librt.strings import BytesWriter, write_i64_le
from librt.vecs import append, vec
from mypy_extensions import i64

from sextant._systems.collector.datapoints.buckets import Buckets, span, sum_of
from sextant._systems.collector.datapoints.histograms import Explicit, Exponential, Histogram
from sextant._systems.collector.datapoints.metric import DELTA, PACE, SUMMARY, Metric
from sextant._systems.collector.datapoints.points import AS_INT, Number, Point
from sextant._systems.collector.datapoints.scalars import checked_uint64, larger, signed, smaller
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.pdata.wire_reader import key_of

FUNCTIONS: Final = ["sum", "max", "min", "mean", "median", "count"]
_MAX_SPAN: Final = 16384


def keep_labels(metric: Metric, names: set[str]) -> None:
    """Remove all other attributes from each point."""
    for point in metric.points():
        PACE.step()
        labels, kept = point.labels(), vec[i64]()
        for index in range(labels.count()):
            if labels.key_at(index).text in names:
                kept = append(kept, index)
        labels.keep(kept)
        point.set_labels(labels)


def replace_values(metric: Metric, name: str, values: set[str], new_value: str) -> None:
    """Set the attribute ``name`` in each point where it has one of the ``values``."""
    key = key_of(name)
    for point in metric.points():
        PACE.step()
        if point.label(key) in values:
            point.set_label(key, new_value)


def aggregate(metric: Metric, function: str) -> None:
    """Merge the points that have the same attributes and time. After an error, none has been merged.

    ``function`` names how numbers are aggregated. Histograms are always summed, and summaries stay as they are.
    """
    if metric.kind == SUMMARY:
        return
    groups: dict[bytes, list[Point]] = {}
    for point in metric.points():
        PACE.step()
        groups.setdefault(_group_key(point, metric.temporality == DELTA), []).append(point)
    metric.set_points([_merged(points, function) for points in groups.values()])


def _group_key(point: Point, is_delta: bool) -> bytes:
    out = BytesWriter()
    write_i64_le(out, signed(point.time))
    if is_delta:
        write_i64_le(out, signed(point.start_time))
    if isinstance(point, Histogram):
        write_i64_le(out, point.flags)
        out.append(int(point.has_min))
        out.append(int(point.has_max))
    if isinstance(point, Explicit):
        write_i64_le(out, point.bound_count())
        out.write(point.bounds)
    elif isinstance(point, Exponential):
        write_i64_le(out, point.scale)
    out.write(point.identity())
    return out.getvalue()


def _merged(points: list[Point], function: str) -> Point:
    first = points[0]
    if len(points) == 1 and function != "count":
        return first
    merged = first.copy()
    if isinstance(merged, Number):
        _merge_numbers(merged, cast("list[Number]", points), function)
    elif isinstance(merged, Histogram):
        points = [point for point in points if point is first or cast("Histogram", point).count]
        _merge_histograms(merged, points)
    exemplars = BytesWriter()
    for point in points:
        PACE.step()
        merged.start_time = min(merged.start_time, point.start_time)
        exemplars.write(point.exemplars)
    merged.exemplars = exemplars.getvalue()
    return merged


def _merge_numbers(merged: Number, points: list[Number], function: str) -> None:
    """The result has the first point's type."""
    if all(point.value_tag == AS_INT for point in points):
        merged.set_integer(_of_integers([point.integer for point in points], function))
        return
    result = _of_doubles([point.as_float() for point in points], function)
    if merged.value_tag == AS_INT:
        merged.set_integer(int(result))
    else:
        merged.set_double(result)


def _of_integers(values: list[int], function: str) -> int:
    if function == "count":
        return len(values)
    if function == "min":
        return min(values)
    if function == "max":
        return max(values)
    if function == "median":
        values = sorted(values)[(len(values) - 1) // 2 : len(values) // 2 + 1]
    total = sum(values)
    if function == "sum":
        return total
    mean = abs(total) // len(values)
    return mean if total >= 0 else -mean


def _of_doubles(values: list[float], function: str) -> float:
    if function == "count":
        return float(len(values))
    if function == "median":
        ordered = [value for value in values if math.isnan(value)]  # Go sorts NaN first
        ordered += sorted([value for value in values if not math.isnan(value)])
        values = ordered[(len(values) - 1) // 2 : len(values) // 2 + 1]
    total = least = most = values[0]
    for value in values[1:]:
        total += value
        least = smaller(least, value)
        most = larger(most, value)
    if function == "min":
        return least
    if function == "max":
        return most
    return total if function == "sum" else total / float(len(values))


def _merge_histograms(merged: Histogram, points: list[Point]) -> None:
    for point in points[1:]:
        merged.add_totals(cast("Histogram", point))
    if isinstance(merged, Explicit):
        merged.buckets = sum_of([cast("Explicit", point).buckets for point in points])
    elif isinstance(merged, Exponential):
        parts = cast("list[Exponential]", points)
        merged.zero_count = checked_uint64(sum(part.zero_count for part in parts))
        merged.positive = _merged_side([part.positive for part in parts])
        merged.negative = _merged_side([part.negative for part in parts])


def _merged_side(parts: list[Buckets]) -> Buckets:
    first, end = span(parts)
    if end - first > _MAX_SPAN:
        raise EvalError(f"exponential histograms that lie {end - first - 1} buckets apart cannot be merged")
    return sum_of(parts)
