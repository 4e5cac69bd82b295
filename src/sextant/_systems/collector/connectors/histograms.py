"""Explicit and exponential histograms for connectors that produce metrics."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

from sextant._systems.collector.processors.buckets import Buckets, index_of, steps_to_fit

FINEST_SCALE: Final = 20
_COUNT_RANGE: Final = 1 << 64
"""Counts wrap around here, as the Collector's do. One that OTLP cannot hold would fail the export of all series."""


class Histogram(Protocol):
    """A histogram that accumulates observations."""

    def observe(self, value: float, times: int = 1) -> None:
        """Record ``times`` observations of ``value``."""
        ...

    def write(self, point: Any) -> None:
        """Write the accumulated values to a data point."""
        ...


class ExplicitHistogram:
    """A histogram with explicit, inclusive upper bounds."""

    field: Final = "histogram"

    def __init__(self, bounds: Sequence[float]) -> None:
        self._bounds = bounds
        self._counts = [0] * (len(bounds) + 1)
        self._sum = 0.0

    def observe(self, value: float, times: int = 1) -> None:
        self._counts[bisect_left(self._bounds, value)] += times
        self._sum += value * times

    def write(self, point: Any) -> None:
        point.explicit_bounds[:] = self._bounds
        point.bucket_counts[:] = [count % _COUNT_RANGE for count in self._counts]
        point.count = sum(self._counts) % _COUNT_RANGE
        point.sum = self._sum


class ExponentialHistogram:
    """An exponential histogram with the finest scale at which each sign's buckets fit the limit."""

    field: Final = "exponential_histogram"

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._scale = FINEST_SCALE
        self._positive: dict[int, int] = {}
        self._negative: dict[int, int] = {}
        self._zeros = 0
        self._sum = 0.0
        self._least = self._greatest = 0.0

    def observe(self, value: float, times: int = 1) -> None:
        is_first = not self._positive and not self._negative and not self._zeros
        self._least = value if is_first else min(self._least, value)
        self._greatest = value if is_first else max(self._greatest, value)
        self._sum += value * times
        if value == 0:
            self._zeros += times
            return
        counts = self._positive if value > 0 else self._negative
        index = index_of(abs(value), self._scale)
        if counts and index not in counts:
            ends = [Buckets(min(counts), (1,)), Buckets(max(counts), (1,)), Buckets(index, (1,))]
            steps = steps_to_fit(self._limit, ends)
            if steps:
                self._coarsen(steps)
                index >>= steps
        counts[index] = counts.get(index, 0) + times

    def _coarsen(self, steps: int) -> None:
        self._scale -= steps
        for counts in (self._positive, self._negative):
            finer = list(counts.items())
            counts.clear()
            for index, count in finer:
                counts[index >> steps] = counts.get(index >> steps, 0) + count

    def write(self, point: Any) -> None:
        point.count = (self._zeros + sum(self._positive.values()) + sum(self._negative.values())) % _COUNT_RANGE
        point.sum = self._sum
        point.scale = self._scale
        point.zero_count = self._zeros % _COUNT_RANGE
        if point.count:
            point.min, point.max = self._least, self._greatest
        for counts, buckets in ((self._positive, point.positive), (self._negative, point.negative)):
            if counts:
                first, last = min(counts), max(counts)
                buckets.offset = first
                buckets.bucket_counts[:] = [counts.get(index, 0) % _COUNT_RANGE for index in range(first, last + 1)]


def histogram_maker(
    bounds: Sequence[float] | None, limit: int
) -> Callable[[], ExplicitHistogram | ExponentialHistogram]:
    """Return a factory of histograms with the explicit bucket ``bounds``.

    If ``bounds`` is None, it makes exponential histograms of at most ``limit`` buckets.
    """
    if bounds is None:
        return lambda: ExponentialHistogram(limit)
    return lambda: ExplicitHistogram(bounds)
