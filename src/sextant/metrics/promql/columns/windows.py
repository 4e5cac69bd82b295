"""The range windows of a block of series, as indexes of their first and last samples."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.promql.values.frames import Bools, Floats, Ints
from sextant.metrics.promql.values.samples import Block


@dataclass(slots=True)
class ColumnWindows:
    """Windows by series and step; where times are shared, ``first`` and ``counts`` have one row for all series."""

    block: Block
    moments: Ints
    length: int
    times: Ints
    """The evaluation timestamp of each step."""
    first: Ints
    counts: Ints

    @classmethod
    def of(cls, block: Block, moments: Ints, length: int, times: Ints) -> "ColumnWindows":
        first = block.positions(moments - length)
        return cls(block, moments, length, times, first, block.positions(moments) - first)

    @property
    def last(self) -> Ints:
        return self.first + self.counts - 1

    @property
    def shape(self) -> tuple[int, int]:
        return len(self.block.labels), len(self.moments)

    def has(self, count: int) -> Bools:
        """Return a mask of the windows that have at least ``count`` samples."""
        return np.broadcast_to(self.counts >= count, self.shape)

    def at(self, source: NDArray[Any], positions: Ints) -> NDArray[Any]:
        """Return each series' values at these indexes, which are clipped to the valid range."""
        positions = np.clip(positions, 0, source.shape[1] - 1)
        if positions.shape[0] == 1:
            return source[:, positions[0]]
        if source.shape[0] == 1:
            shared: NDArray[Any] = source[0][positions]
            return shared
        return np.take_along_axis(source, positions, axis=1)

    def walk(self) -> Iterator[tuple[Bools, Floats, Floats]]:
        """Yield the n-th sample of every window for each n: a presence mask, the times in seconds, and the values."""
        start = self.at(self.block.times, self.first)
        for place in range(int(self.counts.max(initial=0))):
            positions = self.first + place
            seconds = (self.at(self.block.times, positions) - start) / 1000
            yield place < self.counts, seconds, self.at(self.block.values, positions)

    def total(self, source: NDArray[Any]) -> NDArray[Any]:
        """Return the sum of ``source`` over each window. It is exact for integers."""
        sums = np.zeros((source.shape[0], source.shape[1] + 1), dtype=source.dtype)
        np.cumsum(source, axis=1, out=sums[:, 1:])
        difference: NDArray[Any] = self.at(sums, self.first + self.counts) - self.at(sums, self.first)
        return difference


ColumnFunction = Callable[[ColumnWindows, tuple[Floats, ...]], tuple[Floats, Bools]]
"""A vectorized range function. It returns a value per window and a mask of the valid ones."""
