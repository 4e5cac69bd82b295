"""Conversion of OTLP histograms to native histograms."""

import sys
from typing import Any

from sextant.compat import add_old_names
from sextant.compat._otlp_metrics.points import (
    NO_VALUE,
    ZERO_THRESHOLD,
    native_schema,
)
from sextant.metrics.model.samples import STALE
from sextant.prometheus.model.histogram import CUSTOM_BUCKETS, Histogram


def exponential(point: Any) -> Histogram | float:
    """Convert an OTLP exponential histogram data point to a native histogram, or a stale marker if it has no value.

    Raises:
        ValueError: the data point's scale is too low.

    """
    if point.flags & NO_VALUE:
        return STALE
    schema = native_schema(point.scale)
    shift = point.scale - schema
    return Histogram(
        schema=schema,
        count=float(point.count),
        sum=point.sum if point.HasField("sum") else 0.0,
        zero_threshold=ZERO_THRESHOLD,
        zero_count=float(point.zero_count),
        positive=_merged(point.positive, shift),
        negative=_merged(point.negative, shift),
    )


def _merged(buckets: Any, shift: int) -> dict[int, float]:
    """Merge each ``2 ** shift`` buckets into one, and convert OTLP's lower-bound indexes to upper-bound indexes."""
    found: dict[int, float] = {}
    for index, count in enumerate(buckets.bucket_counts, buckets.offset):
        if count:
            place = (index >> shift) + 1
            found[place] = found.get(place, 0.0) + count
    return found


def custom(point: Any) -> Histogram | float:
    """Convert an OTLP explicit-bounds histogram data point to a native histogram with custom buckets.

    A data point without a value becomes a stale marker.

    Raises:
        ValueError: the data point's counts do not match its bounds.

    """
    if point.flags & NO_VALUE:
        return STALE
    counts, bounds = point.bucket_counts, point.explicit_bounds
    if counts and len(counts) != len(bounds) + 1:
        raise ValueError(f"histogram has {len(counts)} buckets for {len(bounds)} bounds")
    return Histogram(
        schema=CUSTOM_BUCKETS,
        count=float(point.count),
        sum=point.sum if point.HasField("sum") else 0.0,
        positive={place: float(count) for place, count in enumerate(counts) if count},
        custom_values=tuple(bounds),
    )


add_old_names(sys.modules[__name__])  # the import hook leaves this package out
