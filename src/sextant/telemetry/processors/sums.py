"""Accumulation of delta data points into their series' running total."""

from typing import Any, Final

from sextant.telemetry.processors.buckets import Buckets, index_of, merged, steps_to_fit

MAX_BUCKETS: Final = 160


def add_point(kind: str, total: Any, point: Any) -> None:
    """Add the delta ``point`` to ``total``. ``kind`` is the metric's data type."""
    if kind == "sum":
        field = "as_double" if point.WhichOneof("value") == "as_double" else "as_int"
        setattr(total, field, getattr(total, field) + getattr(point, field))
    elif kind == "histogram":
        if list(total.explicit_bounds) != list(point.explicit_bounds):
            total.CopyFrom(point)
            return
        total.bucket_counts[:] = [
            one + other for one, other in zip(total.bucket_counts, point.bucket_counts, strict=False)
        ]
        _add_totals(total, point)
    else:
        _add_buckets(total, point)
        total.zero_count += point.zero_count
        _add_totals(total, point)
    if point.start_time_unix_nano < total.start_time_unix_nano or not total.start_time_unix_nano:
        total.start_time_unix_nano = point.start_time_unix_nano
    total.time_unix_nano = max(total.time_unix_nano, point.time_unix_nano)


def _add_totals(total: Any, point: Any) -> None:
    total.count += point.count
    for name, choose in (("sum", lambda *both: both[0] + both[1]), ("min", min), ("max", max)):
        if total.HasField(name) and point.HasField(name):
            setattr(total, name, choose(getattr(total, name), getattr(point, name)))
        else:
            total.ClearField(name)


def _add_buckets(total: Any, point: Any) -> None:
    scale = min(total.scale, point.scale)
    sides = {
        name: [Buckets.of(getattr(data_point, name)).coarser(data_point.scale - scale) for data_point in (total, point)]
        for name in ("positive", "negative")
    }
    steps = max(steps_to_fit(MAX_BUCKETS, parts) for parts in sides.values())
    scale -= steps
    threshold = max(total.zero_threshold, point.zero_threshold)
    for name, parts in sides.items():
        coarse = [part.coarser(steps) for part in parts]
        if total.zero_threshold != point.zero_threshold:
            highest = index_of(threshold, scale)
            for index, part in enumerate(coarse):
                swallowed, coarse[index] = part.above(highest)
                total.zero_count += swallowed
        merged(*coarse).write(getattr(total, name))
    total.scale, total.zero_threshold = scale, threshold
