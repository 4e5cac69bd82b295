"""Reduces the resolution of scraped native histograms to fit the bucket limit and minimum bucket factor."""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, Histogram
from sextant._shared.promlib.textparse.columns import ExpositionError

FINEST: Final = 8
COARSEST: Final = -4


def finest_schema(factor: float) -> int:
    """Return the highest native histogram schema whose bucket growth factor is at least ``factor``.

    A factor of 0 or 1 sets no limit.
    """
    if factor <= 1:
        return FINEST
    return max(COARSEST, min(FINEST, math.floor(-math.log2(math.log2(factor)))))


def limited(histogram: Histogram, max_buckets: int, finest: int) -> Histogram:
    """Lower a native histogram's resolution until it has at most ``max_buckets`` buckets (0 means no limit).

    ``finest`` is the highest schema that the result may have.

    Raises:
        ExpositionError: the number of buckets cannot be reduced enough.

    """
    if histogram.schema == CUSTOM_BUCKETS:
        if max_buckets and len(histogram.positive) > max_buckets:
            raise ExpositionError("histogram bucket limit exceeded")
        return histogram
    while histogram.schema > finest or (
        max_buckets and len(histogram.positive) + len(histogram.negative) > max_buckets
    ):
        if histogram.schema <= COARSEST:
            raise ExpositionError("histogram bucket limit exceeded")
        histogram = replace(
            histogram,
            schema=histogram.schema - 1,
            positive=_merged(histogram.positive),
            negative=_merged(histogram.negative),
        )
    return histogram


def _merged(buckets: Mapping[int, float]) -> dict[int, float]:
    merged: dict[int, float] = {}
    for index, count in buckets.items():
        coarser = -(-index // 2)
        merged[coarser] = merged.get(coarser, 0.0) + count
    return merged
