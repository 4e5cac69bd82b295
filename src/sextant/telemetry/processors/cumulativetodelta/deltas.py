"""Delta computation between two cumulative data points. Each function modifies the later point in place."""

import math
from typing import Any, Final

from sextant.telemetry.processors.buckets import Buckets

RESET: Final = "reset"
MISMATCH: Final = "bucket_mismatch"
_INT64: Final = 1 << 63


class DroppedError(Exception):
    """No delta can be computed. The message is the reason recorded in the self-metrics."""


def number(point: Any, previous: Any) -> None:
    """Convert a cumulative sum's data point to a delta in place, by subtracting the series' ``previous`` point.

    Raises:
        DroppedError: the value went down.

    """
    kind = "as_double" if point.WhichOneof("value") == "as_double" else "as_int"
    value, before = getattr(point, kind), getattr(previous, kind)
    if value < before:
        raise DroppedError(RESET)
    change = value - before
    setattr(point, kind, change if kind == "as_double" or change < _INT64 else change - 2 * _INT64)


def histogram(point: Any, previous: Any) -> None:
    """Convert a cumulative histogram data point to a delta in place, by subtracting the ``previous`` point.

    Raises:
        DroppedError: a count decreased, or the bucket bounds changed.

    """
    counts, before = list(point.bucket_counts), list(previous.bucket_counts)
    if len(counts) != len(before) or list(point.explicit_bounds) != list(previous.explicit_bounds):
        raise DroppedError(MISMATCH)
    if point.count < previous.count or any(count < old for count, old in zip(counts, before, strict=True)):
        raise DroppedError(RESET)
    point.count -= previous.count
    point.bucket_counts[:] = [count - old for count, old in zip(counts, before, strict=True)]
    _finish(point, previous)


def exponential_histogram(point: Any, previous: Any) -> None:
    """Convert a cumulative exponential histogram data point to a delta in place, by subtracting ``previous``.

    Raises:
        DroppedError: a count went down, or the buckets became finer.

    """
    if point.count < previous.count or point.zero_threshold < previous.zero_threshold or point.scale > previous.scale:
        raise DroppedError(RESET)
    zeros, sides = previous.zero_count, [Buckets.of(previous.positive), Buckets.of(previous.negative)]
    if point.zero_threshold > previous.zero_threshold:
        highest = math.ceil(math.log(point.zero_threshold) * math.ldexp(1 / math.log(2), previous.scale)) - 1
        for number_, side in enumerate(sides):
            swallowed, sides[number_] = side.above(highest)
            zeros += swallowed
    steps = previous.scale - point.scale
    changes = [
        _difference(Buckets.of(now), side.coarser(steps))
        for now, side in zip((point.positive, point.negative), sides, strict=True)
    ]
    point.count -= previous.count
    point.zero_count = max(0, point.zero_count - zeros)
    changes[0].write(point.positive)
    changes[1].write(point.negative)
    _finish(point, previous)


def _difference(now: Buckets, before: Buckets) -> Buckets:
    before = before.trimmed()
    if before.counts and (before.offset < now.offset or before.end > now.end):
        raise DroppedError(RESET)
    counts = list(now.counts)
    for index, count in enumerate(before.counts, before.offset - now.offset):
        counts[index] -= count
        if counts[index] < 0:
            raise DroppedError(RESET)
    return Buckets(now.offset, tuple(counts)).trimmed()


def _finish(point: Any, previous: Any) -> None:
    if point.HasField("sum") and not math.isnan(point.sum):
        change = point.sum - previous.sum
        point.sum = 0.0 if math.isnan(change) else change
    point.ClearField("min")
    point.ClearField("max")
