"""The series and values that all formats carry.

A step is a request or a page, and a second of sample time. Every value changes with every step. To keep encoding
cheap, a series' labels are encoded once, and its values follow one of ``TRACKS`` tracks, encoded once for each step.
"""

import itertools
import math
from dataclasses import dataclass, replace
from functools import cache

from bench._machine import CLOCK
from bench.matrix._shapes import Shape
from sextant._shared.wire.proto.codec import length_delimited

TRACKS = 101
METRICS = 10
START = int(CLOCK.now()) - 3000
"""The time of step 0, in seconds."""
BOUNDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)
QUANTILES = (0.5, 0.9, 0.99)
SCHEMA = 3
SAMPLED_ROUTE = "/sampled"
"""Where a whole history is too long to compare, the series with this route are compared: one in 25."""
_BUCKETS = 20


@dataclass(frozen=True, slots=True)
class Kind:
    """A type of sample. With ``has_churn``, each step replaces a tenth of the series."""

    type: str
    has_exemplars: bool = False
    has_churn: bool = False
    is_aligned: bool = False
    has_start: bool = True
    shape: Shape = Shape()  # noqa: RUF009 - immutable

    def shaped(self, shape: Shape) -> Kind:
        return replace(self, shape=shape)

    def offset(self, track: int) -> int:
        """Return the index of an exponential histogram's first bucket."""
        return -8 if self.is_aligned else track % 5 - 8


KINDS = {
    "floats": Kind("counter"),
    "gauges": Kind("gauge"),
    "summaries": Kind("summary"),
    "classic": Kind("classic"),
    "native": Kind("native"),
    "native-float": Kind("native-float"),
    "native-custom": Kind("native-custom"),
    "exemplars": Kind("counter", has_exemplars=True),
    "native-exemplars": Kind("native", has_exemplars=True),
    "churn": Kind("counter", has_churn=True),
    "native-churn": Kind("native", has_churn=True),
}


def series_at(step: int, count: int, kind: Kind) -> list[int]:
    """Return the numbers of the series that exist at a step."""
    if not kind.has_churn:
        return list(range(count))
    return [place + count * ((step + place) // 10) for place in range(count)]


def by_metric(series: list[int]) -> list[list[int]]:
    return [series[len(series) * n // METRICS : len(series) * (n + 1) // METRICS] for n in range(METRICS)]


def labels_of(series: int, shape: Shape) -> dict[str, str]:
    """Return a series' labels. If objects are distinct, each series has its own pod; otherwise 25 share one."""
    pod = series if shape.is_distinct else series // 25
    route = f"/api/r{series % 25}" if series % 25 else SAMPLED_ROUTE
    labels = {"code": ("200", "404", "500")[series % 3], "http_route": route, "pod": shape.text(f"shop-{pod}")}
    if shape.has_owners:
        labels["owner"] = shape.text("shop", pod // 10)
    for number in shape.extras:
        labels[f"tag{number}"] = shape.text("tag", (number, pod)) if number else shape.address(pod)
    return labels


def _progress(step: int, track: int) -> float:
    """Return a number that grows unevenly with each step, at a rate that depends on the track."""
    return (step + 1 + (step * step * 31 + track * 17) % 97 / 128) * (1 + track / 37)


def value_of(step: int, track: int) -> float:
    return round(_progress(step, track) * 3.7, 3)


def gauge_of(step: int, track: int) -> float:
    return round(value_of(step, track) % 50, 3)


@cache
def _weights(buckets: int) -> list[float]:
    return [0.05 + 9 * math.exp(-((5 * bucket / buckets - 2) ** 2)) for bucket in range(buckets)]


def _counts(step: int, track: int, buckets: int) -> list[int]:
    """Return the counts of some buckets. The outer ones are empty at first."""
    progress = _progress(step, track)
    return [int(weight * progress) for weight in _weights(buckets)]


def buckets_of(step: int, track: int, shape: Shape) -> list[int]:
    return _counts(step, track, shape.count(_BUCKETS))


def classic_buckets_of(step: int, track: int) -> list[int]:
    """Return a count for each of ``BOUNDS`` and for infinity, not cumulated."""
    return _counts(step, track, len(BOUNDS) + 1)


def deltas(counts: list[int]) -> list[int]:
    return [count - previous for previous, count in itertools.pairwise([0, *counts])]


def trace_id(step: int, track: int) -> str:
    return f"{(step * TRACKS + track + 1) * 0x9E3779B97F4A7C15F39CC0605CEDC835 % 2**128:032x}"


_TAGS = [bytes([number << 3 | 2]) for number in range(16)]


def field(number: int, body: bytes) -> bytes:
    """Encode a length-delimited field. Protobuf messages are merged by joining their fields."""
    return length_delimited(_TAGS[number], body)
