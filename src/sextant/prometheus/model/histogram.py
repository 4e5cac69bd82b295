"""Native histograms as values."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from types import MappingProxyType
from typing import Final

CUSTOM_BUCKETS: Final = -53
"""The schema of histograms whose bounds are ``custom_values``."""


class ResetHint(IntEnum):
    """What is known of a counter reset between a histogram and the one before it; numbers as on the wire."""

    UNKNOWN = 0
    RESET = 1
    NO_RESET = 2
    GAUGE = 3


@dataclass(frozen=True, slots=True)
class Histogram:
    """One native histogram, with counts as floats.

    Buckets map an index to the count in that bucket alone; empty ones are left out. Index i of an exponential schema ends at
    ``2 ** (i * 2 ** -schema)``; of custom buckets at ``custom_values[i]``, the last one at infinity.
    """

    schema: int = 0
    count: float = 0.0
    sum: float = 0.0
    zero_threshold: float = 0.0
    zero_count: float = 0.0
    positive: Mapping[int, float] = field(default_factory=lambda: MappingProxyType({}))
    negative: Mapping[int, float] = field(default_factory=lambda: MappingProxyType({}))
    custom_values: tuple[float, ...] = ()
    reset_hint: ResetHint = ResetHint.UNKNOWN
