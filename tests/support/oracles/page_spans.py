"""Converts exponential histogram buckets to native histogram spans and deltas."""

from dataclasses import dataclass, field
from typing import Final

from sextant._systems.collector.processors.buckets import Buckets

LEAST_SCALE: Final = -4
MAX_SCALE: Final = 8
_MOST_EMPTY: Final = 2
"""Up to this many empty buckets are written out instead of starting a new span."""


@dataclass(slots=True)
class Spans:
    """A native histogram's buckets in Prometheus' encoding: (offset, length) spans, and delta-encoded counts."""

    spans: list[tuple[int, int]] = field(default_factory=list)
    deltas: list[int] = field(default_factory=list)


def spans(buckets: Buckets) -> Spans:
    """Encode the non-empty buckets as native histogram spans and deltas.

    OpenTelemetry's bucket i is Prometheus' i + 1.
    """
    result = Spans()
    previous = 0
    end: int | None = None
    for index, count in enumerate(buckets.counts, buckets.offset + 1):
        if not count:
            continue
        gap = index if end is None else index - end
        if end is None or gap > _MOST_EMPTY:
            result.spans.append((gap, 0))
            gap = 0
        for filled in (*(0 for _ in range(gap)), count):
            result.deltas.append(filled - previous)
            previous = filled
        offset, length = result.spans[-1]
        result.spans[-1] = (offset, length + gap + 1)
        end = index + 1
    return result
