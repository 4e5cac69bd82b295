"""The histogram trim operators ``</`` and ``>/``, which remove the observations above or below a value."""

import math
from dataclasses import replace

from sextant.metrics.promql.histograms.buckets import Bucket, bound, is_custom, without_empty
from sextant.metrics.promql.histograms.quantiles import one_sided_zero
from sextant.prometheus.model.histogram import Histogram


def trimmed(histogram: Histogram, limit: float, *, keeps_lower: bool) -> Histogram:
    """Trim a native histogram at ``limit``, and re-estimate its count and sum.

    The observations below ``limit`` are kept if ``keeps_lower``, and otherwise those above it.
    """
    is_linear = is_custom(histogram)
    kept: dict[str, dict[int, float]] = {"positive": {}, "negative": {}}
    count = total = 0.0
    for side, buckets in (("positive", histogram.positive), ("negative", histogram.negative)):
        for index, number in sorted(buckets.items()):
            bounds = (bound(histogram, index - 1), bound(histogram, index))
            lower, upper = bounds if side == "positive" else (-bounds[1], -bounds[0])
            part = _part(Bucket(lower, upper, number), limit, keeps_lower=keeps_lower, is_linear=is_linear)
            kept[side][index] = part[0]
            count += part[0]
            total += part[0] * part[1]
    zero_count, zero_middle = _zero_part(histogram, limit, keeps_lower=keeps_lower)
    is_whole = zero_count == histogram.zero_count and kept["positive"] == dict(histogram.positive)
    if is_whole and kept["negative"] == dict(histogram.negative):
        return histogram
    return without_empty(
        replace(
            histogram,
            count=count + max(zero_count, 0.0),
            sum=total + zero_count * zero_middle,
            zero_count=zero_count,
            positive=kept["positive"],
            negative=kept["negative"],
        )
    )


def _part(bucket: Bucket, limit: float, *, keeps_lower: bool, is_linear: bool) -> tuple[float, float]:
    """Return how many of a bucket's observations survive trimming at ``limit``, and their estimated midpoint.

    ``keeps_lower`` keeps those below the limit instead of above. ``is_linear`` selects linear instead of exponential
    interpolation.
    """
    if (bucket.upper <= limit) if keeps_lower else (bucket.lower >= limit):
        return bucket.count, _middle(bucket.lower, bucket.upper, is_linear=is_linear)
    if not ((bucket.lower < limit) if keeps_lower else (bucket.upper > limit)):
        return 0.0, 0.0
    if math.isinf(bucket.lower) or math.isinf(bucket.upper):
        return _open_part(bucket, limit, keeps_lower=keeps_lower)
    below = bucket.count * bucket.part_below(limit, is_linear=is_linear)
    if keeps_lower:
        return below, _middle(bucket.lower, limit, is_linear=is_linear)
    return bucket.count - below, _middle(limit, bucket.upper, is_linear=is_linear)


def _open_part(bucket: Bucket, limit: float, *, keeps_lower: bool) -> tuple[float, float]:
    """Trim a bucket with an infinite bound at ``limit``, and return the surviving count and its estimated midpoint.

    The bucket is treated as starting at zero, kept whole, or dropped whole. ``keeps_lower`` keeps the observations
    below the limit instead of above.
    """
    if bucket.upper == math.inf and bucket.lower != -math.inf:
        return (0.0, 0.0) if keeps_lower else (bucket.count, limit)
    if keeps_lower:
        if limit > 0 and 0 < bucket.upper < math.inf:
            return bucket.count * limit / bucket.upper, limit / 2
        return (bucket.count, limit) if bucket.upper <= 0 else (0.0, 0.0)
    if limit >= 0 and bucket.upper < math.inf:
        return bucket.count * (1 - limit / bucket.upper), (limit + bucket.upper) / 2
    return 0.0, 0.0


def _middle(lower: float, upper: float, *, is_linear: bool) -> float:
    if math.isinf(lower):
        if math.isinf(upper):
            return 0.0
        return upper / 2 if upper > 0 else upper
    if math.isinf(upper):
        return lower
    if is_linear:
        return (lower + upper) / 2
    return math.copysign(math.sqrt(abs(lower * upper)), lower + upper)


def _zero_part(histogram: Histogram, limit: float, *, keeps_lower: bool) -> tuple[float, float]:
    if histogram.zero_count <= 0:
        return histogram.zero_count, 0.0
    width = histogram.zero_threshold
    bucket = one_sided_zero(histogram, Bucket(-width, width, histogram.zero_count))
    lower, upper, count = bucket.lower, bucket.upper, bucket.count
    if math.isnan(limit):
        return limit, limit
    if not lower < limit < upper:
        return (count, (lower + upper) / 2) if (limit > lower) == keeps_lower else (0.0, 0.0)
    if keeps_lower:
        return count * (limit - lower) / (upper - lower), (lower + limit) / 2
    return count * (upper - limit) / (upper - lower), (limit + upper) / 2
