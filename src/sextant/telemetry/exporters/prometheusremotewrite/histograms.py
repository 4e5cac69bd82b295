"""Histograms of OpenTelemetry as native histograms of Prometheus."""

from typing import Any

from sextant.prometheus.model.histogram import CUSTOM_BUCKETS
from sextant.prometheus.otlptranslator.points import ZERO_THRESHOLD, native_schema
from sextant.telemetry.exporters.prometheus.native import spans
from sextant.telemetry.exporters.prometheusremotewrite.series import STALE, STALE_BITS, NativeHistogram
from sextant.telemetry.processors.buckets import Buckets


def exponential(point: Any, *, is_stale: bool) -> NativeHistogram:
    """Return an exponential histogram.

    Raises:
        ValueError: it is coarser than Prometheus allows.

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
    """Return a histogram with bounds of its own; its first bucket is Prometheus' bucket 0."""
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
