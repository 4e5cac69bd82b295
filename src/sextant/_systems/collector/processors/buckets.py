"""Exponential histogram buckets. Bucket i covers base**i to base**(i+1), with base = 2**2**-scale.

Work is proportional to the number of buckets, never to their distance, which the sender controls.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Buckets:
    """A range of exponential histogram buckets: consecutive counts, starting at the index ``offset``."""

    offset: int = 0
    counts: tuple[int, ...] = ()

    @classmethod
    def of(cls, message: Any) -> Buckets:
        return cls(message.offset, tuple(message.bucket_counts))

    def write(self, message: Any) -> None:
        message.offset = self.offset
        message.bucket_counts[:] = self.counts

    @property
    def end(self) -> int:
        return self.offset + len(self.counts)

    def trimmed(self) -> Buckets:
        """Return a copy without leading and trailing empty buckets."""
        filled = [index for index, count in enumerate(self.counts) if count]
        if not filled:
            return Buckets()
        return Buckets(self.offset + filled[0], self.counts[filled[0] : filled[-1] + 1])

    def coarser(self, steps: int) -> Buckets:
        """Return the buckets with their scale reduced by ``steps``."""
        if not steps or not self.counts:
            return Buckets(self.offset >> steps, self.counts)
        first = self.offset >> steps
        counts = [0] * (((self.end - 1) >> steps) - first + 1)
        for index, count in enumerate(self.counts, self.offset):
            counts[(index >> steps) - first] += count
        return Buckets(first, tuple(counts))

    def above(self, index: int) -> tuple[int, Buckets]:
        """Return the total count up to and including bucket ``index``, and the buckets above it."""
        cut = max(0, min(index + 1 - self.offset, len(self.counts)))
        return sum(self.counts[:cut]), Buckets(self.offset + cut, self.counts[cut:])


def merged(one: Buckets, other: Buckets) -> Buckets:
    """Add two bucket ranges, index by index. Use ``steps_to_fit`` first, so that the result stays small."""
    one, other = one.trimmed(), other.trimmed()
    if not one.counts or not other.counts:
        return one if one.counts else other
    first, end = min(one.offset, other.offset), max(one.end, other.end)
    counts = [0] * (end - first)
    for part in (one, other):
        for index, count in enumerate(part.counts, part.offset - first):
            counts[index] += count
    return Buckets(first, tuple(counts))


def steps_to_fit(limit: int, parts: Sequence[Buckets]) -> int:
    """Return by how much the scale must be reduced for the bucket ranges ``parts`` to fit in ``limit`` buckets."""
    filled = [part for part in (given.trimmed() for given in parts) if part.counts]
    if not filled:
        return 0
    first, last = min(part.offset for part in filled), max(part.end for part in filled) - 1
    steps = 0
    while (last >> steps) - (first >> steps) >= limit:
        steps += 1
    return steps


def index_of(value: float, scale: int) -> int:
    """Return the exponential histogram bucket index of a positive value. Upper bounds are inclusive."""
    fraction, exponent = math.frexp(value)
    if scale <= 0:
        # exact: the power of two above the value, less one if it is that power
        return (exponent - 1 - (fraction == 0.5)) >> -scale
    if fraction == 0.5:
        return ((exponent - 1) << scale) - 1
    return math.floor(math.log(value) * math.ldexp(1 / math.log(2), scale))
