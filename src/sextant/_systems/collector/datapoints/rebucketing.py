"""Gives histograms other bucket bounds."""

import math
from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter, write_f64_le
from librt.vecs import append, vec
from mypy_extensions import i64

from sextant._systems.collector.datapoints.buckets import add_at, packed
from sextant._systems.collector.datapoints.histograms import Explicit, Exponential, bucket_bound
from sextant._systems.collector.datapoints.metric import HISTOGRAM, PACE, Metric
from sextant._systems.collector.datapoints.points import Point, retagged

_EPSILON: Final = 1e-12
_WHOLE: Final = 1 << 64
"""The shares of a bucket are fractions of this number."""


def remove_bound(point: Explicit, bound: float) -> None:
    """Merge the two buckets that meet at ``bound``."""
    for index in range(point.bound_count()):
        if abs(point.bound(index) - bound) < _EPSILON:
            _keep_bounds(point, vec[bool]([other != index for other in range(point.bound_count())]))
            return


def limit_buckets(point: Explicit, limit: float) -> None:
    """Merge equally many neighbours, so that at most ``limit`` buckets remain. Unordered bounds are left alone."""
    size: i64 = math.ceil(float(point.buckets.size) / limit)
    if size > 1 and all(point.bound(index) < point.bound(index + 1) for index in range(point.bound_count() - 1)):
        _keep_bounds(point, vec[bool]([(index + 1) % size == 0 for index in range(point.bound_count())]))


def _keep_bounds(point: Explicit, is_kept: vec[bool]) -> None:
    if point.buckets.size != len(is_kept) + 1:
        return
    bounds, counts = BytesWriter(), vec[i64]([0])
    for index in range(point.buckets.size):
        add_at(counts, len(counts) - 1, point.buckets.at(index))
        if index < len(is_kept) and is_kept[index]:
            write_f64_le(bounds, point.bound(index))
            counts = append(counts, 0)
    point.bounds = bounds.getvalue()
    point.buckets = packed(0, counts)


@final
class ToExplicit:
    """Converts exponential histograms. ``distribution`` says where in a bucket its measurements are taken to lie."""

    def __init__(self, distribution: str, bounds: list[float], random: Callable[[int], bytes]) -> None:
        self._distribution = distribution
        self._bounds = vec[float](bounds)
        self._random = random

    def convert(self, metric: Metric) -> None:
        out = BytesWriter()
        for bound in self._bounds:
            write_f64_le(out, bound)
        bounds = out.getvalue()
        metric.set_points([self._converted(point, bounds) for point in metric.points()])
        metric.kind = HISTOGRAM

    def _converted(self, source: Point, bounds: bytes) -> Point:
        assert isinstance(source, Exponential)
        PACE.step()
        point = Explicit()
        point.derive_from(source)
        point.take_totals(source)
        point.flags = source.flags
        point.exemplars = retagged(source.exemplars, point.schema.exemplars_tag)
        point.bounds = bounds
        point.buckets = packed(0, self._counts(source))
        return point

    def _counts(self, source: Exponential) -> vec[i64]:
        counts, scale = vec[i64]([0] * (len(self._bounds) + 1)), source.scale
        for index in range(source.negative.offset, source.negative.end):
            if count := source.negative.at(index):
                self._spread(counts, -bucket_bound(index + 1, scale), -bucket_bound(index, scale), count)
        if source.zero_count:
            self._spread(counts, -source.zero_threshold, source.zero_threshold, source.zero_count)
        for index in range(source.positive.offset, source.positive.end):
            if count := source.positive.at(index):
                self._spread(counts, bucket_bound(index, scale), bucket_bound(index + 1, scale), count)
        return counts

    def _spread(self, counts: vec[i64], low: float, high: float, count: int) -> None:
        """Add ``count`` measurements that lie between ``low`` and ``high``."""
        if self._distribution == "upper":
            low = high
        elif self._distribution == "midpoint":
            low = high = (low + high) / 2.0
        first, last = self._bucket_of(low), self._bucket_of(high)
        given = 0
        if first < last:
            random = self._random
            rounding = int.from_bytes(random(8), "big") if self._distribution == "random" else _WHOLE - 1
            for index in range(first, last):
                share = int((self._bounds[index] - low) / (high - low) * float(_WHOLE))
                below = min(count, (count * share + rounding) >> 64)
                add_at(counts, index, below - given)
                given = below
        add_at(counts, last, count - given)

    def _bucket_of(self, value: float) -> i64:
        """``bisect_left``, without a Python object for each bound."""
        first: i64 = 0
        end: i64 = len(self._bounds)
        while first < end:
            middle = (first + end) >> 1
            if self._bounds[middle] < value:
                first = middle + 1
            else:
                end = middle
        return first
