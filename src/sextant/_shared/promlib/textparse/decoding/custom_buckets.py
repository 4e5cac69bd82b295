"""Converts classic histograms to native ones with custom buckets. Upstream counterpart: ``util/convertnhcb``."""

import math
from typing import Any, Final

from librt.strings import read_f64_le
from librt.vecs import append, vec
from mypy_extensions import i64

from sextant._shared.promlib.columns.histogram_builder import HistogramBuilder

_CUSTOM_BUCKETS: Final = -53


def set_custom_buckets(builder: HistogramBuilder, bounds: vec[float], cumulative: vec[float], count: float) -> bool:
    """Reset ``builder`` to the buckets and the count of a classic histogram. Return whether these are consistent."""
    for bound in bounds:
        if math.isnan(bound):
            return False
    for at in range(i64(1), len(bounds)):
        if bounds[at] <= bounds[at - 1]:
            return _set_unsorted(builder, bounds, cumulative, count)
    builder.reset()
    builder.schema = _CUSTOM_BUCKETS
    builder.is_float = True
    builder.count = count
    below = 0.0
    for at in range(i64(0), len(bounds)):
        if bounds[at] == math.inf:
            if cumulative[at] != count:
                return False
        elif cumulative[at] - below >= 0:
            builder.add_bound(bounds[at])
            builder.positive.add_count(cumulative[at] - below)
            below = cumulative[at]
        else:
            return False
    builder.positive.add_count(count - below)
    builder.positive.start_at(0)
    return count - below >= 0


def _set_unsorted(builder: HistogramBuilder, bounds: vec[float], cumulative: vec[float], count: float) -> bool:
    """Sort the buckets first. Of those with the same bound, the first counts."""
    by_bound: dict[float, float] = {}
    for at in range(i64(0), len(bounds)):
        by_bound.setdefault(bounds[at], cumulative[at])
    ordered = sorted(by_bound)
    counts = [by_bound[bound] for bound in ordered]
    return set_custom_buckets(builder, vec[float](ordered), vec[float](counts), count)


def from_samples(builder: HistogramBuilder, classic: Any, values: bytes) -> bytes:
    """Pack a ``ClassicHistogram``, whose indexes refer to the doubles in ``values``. Return b"" if it is inconsistent.

    Raises:
        BucketLimitError: it has more buckets than ``builder`` allows.

    """
    buckets: dict[float, int] = classic.buckets
    count_place: int | None = classic.count
    sum_place: int | None = classic.sum
    if count_place is None:
        if not buckets:
            return b""
        count_place = buckets[max(buckets)]
    bounds = vec[float](capacity=len(buckets))
    cumulative = vec[float](capacity=len(buckets))
    for bound, place in buckets.items():
        bounds = append(bounds, bound)
        cumulative = append(cumulative, read_f64_le(values, 8 * place))
    if not set_custom_buckets(builder, bounds, cumulative, read_f64_le(values, 8 * count_place)):
        return b""
    if sum_place is not None:
        builder.sum = read_f64_le(values, 8 * sum_place)
    return builder.finish()
