"""The native histogram value type."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from types import MappingProxyType
from typing import Final

CUSTOM_BUCKETS: Final = -53
"""The schema of histograms whose bounds are ``custom_values``."""


class CounterResetHint(IntEnum):
    """The counter reset hint of a native histogram, with the protobuf enum's values."""

    UNKNOWN = 0
    RESET = 1
    NO_RESET = 2
    GAUGE = 3


@dataclass(frozen=True, slots=True)
class Histogram:
    """A native histogram with float counts.

    Buckets map an index to a non-cumulative count; empty buckets are omitted. In an exponential schema, the upper bound
    of bucket i is ``2 ** (i * 2 ** -schema)``. With custom buckets it is ``custom_values[i]``, or infinity for the
    last.
    """

    schema: int = 0
    count: float = 0.0
    sum: float = 0.0
    zero_threshold: float = 0.0
    zero_count: float = 0.0
    positive: Mapping[int, float] = field(default_factory=lambda: MappingProxyType({}))
    negative: Mapping[int, float] = field(default_factory=lambda: MappingProxyType({}))
    custom_values: tuple[float, ...] = ()
    reset_hint: CounterResetHint = CounterResetHint.UNKNOWN
