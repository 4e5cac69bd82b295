"""Explicit and exponential histograms for connectors that produce metrics."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

from sextant.telemetry.processors.buckets import Buckets, index_of, steps_to_fit

FINEST_SCALE: Final = 20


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
        point.bucket_counts[:] = self._counts
        point.count = sum(self._counts)
        point.sum = self._sum


class ExponentialHistogram:
    """An exponential histogram with the finest scale that fits its bucket limit."""

    field: Final = "exponential_histogram"

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._scale = FINEST_SCALE
        self._counts: dict[int, int] = {}
        self._zeros = 0
        self._sum = 0.0
        self._least = self._greatest = 0.0

    def observe(self, value: float, times: int = 1) -> None:
        is_first = not self._counts and not self._zeros
        self._least = value if is_first else min(self._least, value)
        self._greatest = value if is_first else max(self._greatest, value)
        self._sum += value * times
        if value <= 0:
            self._zeros += times
            return
        index = index_of(value, self._scale)
        if self._counts and index not in self._counts:
            ends = [Buckets(min(self._counts), (1,)), Buckets(max(self._counts), (1,)), Buckets(index, (1,))]
            steps = steps_to_fit(self._limit, ends)
            if steps:
                self._coarsen(steps)
                index >>= steps
        self._counts[index] = self._counts.get(index, 0) + times

    def _coarsen(self, steps: int) -> None:
        counts: dict[int, int] = {}
        for index, count in self._counts.items():
            counts[index >> steps] = counts.get(index >> steps, 0) + count
        self._counts, self._scale = counts, self._scale - steps

    def write(self, point: Any) -> None:
        point.count = self._zeros + sum(self._counts.values())
        point.sum = self._sum
        point.scale = self._scale
        point.zero_count = self._zeros
        if point.count:
            point.min, point.max = self._least, self._greatest
        if self._counts:
            first, last = min(self._counts), max(self._counts)
            point.positive.offset = first
            point.positive.bucket_counts[:] = [self._counts.get(index, 0) for index in range(first, last + 1)]


def histogram_maker(
    bounds: Sequence[float] | None, limit: int
) -> Callable[[], ExplicitHistogram | ExponentialHistogram]:
    """Return a factory of histograms with the explicit bucket ``bounds``.

    If ``bounds`` is None, it makes exponential histograms of at most ``limit`` buckets.
    """
    if bounds is None:
        return lambda: ExponentialHistogram(limit)
    return lambda: ExplicitHistogram(bounds)
