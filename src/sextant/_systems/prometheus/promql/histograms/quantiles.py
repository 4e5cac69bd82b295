"""Quantiles and fractions of native histograms."""

import math
from collections.abc import Callable
from dataclasses import replace
from enum import Enum
from functools import reduce
from operator import add
from typing import NamedTuple

from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.promql.histograms.arithmetic import compensated
from sextant._systems.prometheus.promql.histograms.buckets import Bucket, all_buckets, is_custom


class NanEffect(Enum):
    """How NaN observations affected a result."""

    NONE = 0
    RESULT = 1
    SKEW = 2


class Quantile(NamedTuple):
    value: float
    effect: NanEffect = NanEffect.NONE


def histogram_quantile(q: float, histogram: Histogram) -> Quantile:
    """Return the ``q``-quantile of a native histogram."""
    if q < 0 or q > 1:
        return Quantile(math.copysign(math.inf, q))
    if histogram.count == 0 or math.isnan(q):
        return Quantile(math.nan)
    from_below = math.isnan(histogram.sum) or q < 0.5
    rank = (q if from_below else 1 - q) * histogram.count
    buckets = [bucket for bucket in all_buckets(histogram) if bucket.count]
    if not from_below:
        buckets.reverse()
    if not buckets:
        if math.isnan(histogram.sum):
            return Quantile(math.nan, NanEffect.RESULT if rank > 0 else NanEffect.SKEW)
        return Quantile(0.0 if rank > 0 else math.nan)
    seen, position = 0.0, -1
    for position, bucket in enumerate(buckets):  # noqa: B007 - the place where it ends is the result
        seen += bucket.count
        if seen >= rank:
            break
    return _quantile_in(histogram, buckets, position, min(seen, histogram.count), rank, from_below=from_below)


def _quantile_in(
    histogram: Histogram, buckets: list[Bucket], position: int, seen: float, rank: float, *, from_below: bool
) -> Quantile:
    bucket = buckets[position]
    if is_custom(histogram):
        if bucket.lower == -math.inf:
            if bucket.upper <= 0:
                return Quantile(bucket.upper)
            bucket = replace(bucket, lower=0.0)
        elif bucket.upper == math.inf:
            return Quantile(bucket.lower)
    else:
        bucket = one_sided_zero(histogram, bucket)
    is_unsure = math.isnan(histogram.sum)
    if seen < rank:
        return Quantile(math.nan, NanEffect.RESULT) if is_unsure else Quantile(bucket.upper)
    rank = rank - (seen - bucket.count) if from_below else seen - rank
    all_seen = reduce(add, (later.count for later in buckets[position + 1 :]), seen)
    effect = NanEffect.SKEW if is_unsure and all_seen < histogram.count else NanEffect.NONE
    part = rank / bucket.count
    if is_custom(histogram) or bucket.lower <= 0 <= bucket.upper:
        return Quantile(bucket.lower + (bucket.upper - bucket.lower) * part, effect)
    low, high = math.log2(abs(bucket.lower)), math.log2(abs(bucket.upper))
    if bucket.lower > 0:
        return Quantile(_power_of_two(low + (high - low) * part), effect)
    return Quantile(-_power_of_two(high + (low - high) * (1 - part)), effect)


def _power_of_two(exponent: float) -> float:
    return math.inf if exponent >= 1024 else math.pow(2, exponent)


def one_sided_zero(histogram: Histogram, bucket: Bucket) -> Bucket:
    """Cut the zero bucket off at 0 if the histogram has only positive or only negative buckets.

    Any other ``bucket`` is returned unchanged.
    """
    if not (bucket.lower <= 0 <= bucket.upper):
        return bucket
    if histogram.positive and not histogram.negative:
        return replace(bucket, lower=0.0)
    if histogram.negative and not histogram.positive:
        return replace(bucket, upper=0.0)
    return bucket


def histogram_fraction(lower: float, upper: float, histogram: Histogram) -> Quantile:
    """Return the fraction of observations between the two bounds."""
    if histogram.count == 0 or math.isnan(lower) or math.isnan(upper):
        return Quantile(math.nan)
    if lower >= upper:
        return Quantile(0.0)
    buckets = all_buckets(histogram)
    count = histogram.count
    effect = NanEffect.NONE
    if math.isnan(histogram.sum):
        count = reduce(add, (bucket.count for bucket in buckets), 0.0)  # sum() would round differently
        effect = NanEffect.SKEW if count < histogram.count else NanEffect.NONE
    prepared = [_with_natural_bounds(histogram, bucket) for bucket in buckets]

    def below(bucket: Bucket, before: float, value: float) -> float:
        is_linear = is_custom(histogram) or bucket.lower <= 0 <= bucket.upper
        if bucket.lower == -math.inf:
            return bucket.count
        return before + bucket.count * bucket.part_below(value, is_linear=is_linear)

    ranks = [min(rank_of(value, prepared, below, count), count) for value in (lower, upper)]
    return Quantile((ranks[1] - ranks[0]) / histogram.count, effect)


def _with_natural_bounds(histogram: Histogram, bucket: Bucket) -> Bucket:
    if not is_custom(histogram):
        return one_sided_zero(histogram, bucket)
    return replace(bucket, lower=0.0) if bucket.lower == -math.inf and bucket.upper > 0 else bucket


def rank_of(
    value: float, buckets: list[Bucket], below: Callable[[Bucket, float, float], float], beyond: float
) -> float:
    """Estimate how many observations in the ascending ``buckets`` are below ``value``.

    ``below(bucket, count_before_it, value)`` gives the result for a value inside a bucket. Return ``beyond`` if
    ``value`` is above all buckets.
    """
    before = 0.0
    for bucket in buckets:
        if bucket.lower >= value:
            return before
        if bucket.upper > value:
            return below(bucket, before, value)
        before += bucket.count
    return beyond


def variance(histogram: Histogram) -> float:
    """Return the estimated variance of the observations."""
    if histogram.count == 0:
        return math.nan
    average = histogram.sum / histogram.count
    total = rest = 0.0
    for bucket in all_buckets(histogram):
        if bucket.count:
            distance = _middle(histogram, bucket) - average
            total, rest = compensated(bucket.count * distance * distance, total, rest)
    return (total + rest) / histogram.count


def _middle(histogram: Histogram, bucket: Bucket) -> float:
    if is_custom(histogram):
        return (bucket.upper + bucket.lower) / 2
    if bucket.lower <= 0 <= bucket.upper:
        return 0.0
    return math.copysign(math.sqrt(bucket.upper * bucket.lower), bucket.upper)
