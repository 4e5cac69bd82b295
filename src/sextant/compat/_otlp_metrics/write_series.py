"""The remote write exporter's series model, before encoding."""

import struct
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

Labels = tuple[tuple[str, str], ...]

STALE_BITS: Final = 0x7FF0000000000002
STALE: Final[float] = struct.unpack("<d", STALE_BITS.to_bytes(8, "little"))[0]
"""Prometheus' stale marker: the special NaN value that ends a series."""

TYPES: Final = {"counter": 1, "gauge": 2, "histogram": 3, "summary": 5}
"""The remote write protocol's enum value for each metric type. 0 means unknown."""


@dataclass(frozen=True, slots=True)
class Description:
    """The metadata of a metric, as sent by remote write."""

    name: str
    type: int
    help: str
    unit: str


@dataclass(frozen=True, slots=True)
class NativeHistogram:
    """A native histogram as spans and deltas. ``bounds`` is set only for custom buckets."""

    schema: int
    count: int
    sum: float
    zero_count: int
    zero_threshold: float
    positive: tuple[list[tuple[int, int]], list[int]]
    negative: tuple[list[tuple[int, int]], list[int]]
    bounds: tuple[float, ...] = ()


@dataclass(frozen=True, slots=True)
class Exemplar:
    """An exemplar. Times are in milliseconds."""

    labels: Labels
    value: float
    time: int


@dataclass(slots=True)
class Series:
    """The samples of one label set, each with its timestamp and start timestamp in milliseconds."""

    description: Description
    samples: list[tuple[int, float, int]] = field(default_factory=list)
    histograms: list[tuple[int, NativeHistogram, int]] = field(default_factory=list)
    exemplars: list[Exemplar] = field(default_factory=list)


AllSeries = Mapping[Labels, Series]
