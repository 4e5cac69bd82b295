"""Converts OpenTelemetry histograms to Prometheus native histograms."""

import sys
from typing import Any

from sextant.compat import add_old_names
from sextant.compat._otlp_metrics.page_spans import spans
from sextant.compat._otlp_metrics.points import ZERO_THRESHOLD, native_schema
from sextant.compat._otlp_metrics.write_series import STALE, STALE_BITS, NativeHistogram
from sextant.prometheus.model.histogram import CUSTOM_BUCKETS
from sextant.telemetry.processors.buckets import Buckets


def exponential(point: Any, *, is_stale: bool) -> NativeHistogram:
    """Convert an exponential histogram data point to a native histogram, or to a stale marker if ``is_stale``.

    Raises:
        ValueError: its scale is coarser than Prometheus allows.

    """
    schema = native_schema(point.scale)
    steps = point.scale - schema
    sides = [spans(Buckets.of(side).coarser(steps)) for side in (point.positive, point.negative)]
    positive, negative = ((side.spans, side.deltas) for side in sides)
    return NativeHistogram(
        schema,
        STALE_BITS if is_stale else point.count,
        STALE if is_stale else point.sum,
        point.zero_count,
        point.zero_threshold or ZERO_THRESHOLD,
        positive,
        negative,
    )


def custom(point: Any, *, is_stale: bool) -> NativeHistogram:
    """Convert an explicit-bucket histogram data point to a native histogram with custom buckets.

    Bucket indexes start at 0. With ``is_stale``, the count and sum are stale markers.
    """
    found = spans(Buckets(-1, tuple(point.bucket_counts)))
    return NativeHistogram(
        CUSTOM_BUCKETS,
        STALE_BITS if is_stale else point.count,
        STALE if is_stale else point.sum,
        0,
        0.0,
        (found.spans, found.deltas),
        ([], []),
        tuple(point.explicit_bounds),
    )


add_old_names(sys.modules[__name__])  # the import hook leaves this package out
