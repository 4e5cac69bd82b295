"""The range windows of a block of series, as indexes of their first and last samples."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.labels import NAME
from sextant._systems.prometheus.promql.columns.slices import Slices, in_batches
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Ints
from sextant._systems.prometheus.promql.values.samples import Block, rows_of


@dataclass(slots=True)
class ColumnWindows:
    """The range vector windows of many series at every step, for vectorized range functions.

    ``first`` is the index of each window's first sample, and ``counts`` its number of samples. If the series share
    their timestamps, both have a single row.
    """

    block: Block
    moments: Ints
    length: int
    times: Ints
    """The evaluation timestamp of each step."""
    first: Ints
    counts: Ints

    @classmethod
    def of(cls, block: Block, moments: Ints, length: int, times: Ints) -> ColumnWindows:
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
        found = self.counts >= count
        return found if len(found) == self.shape[0] else found.repeat(self.shape[0], axis=0)

    def at(self, source: NDArray[Any], positions: Ints) -> NDArray[Any]:
        """Pick from each series of the matrix ``source`` the values at ``positions``. Invalid ones give any value."""
        if len(positions) == 1:
            return source.take(positions.ravel(), axis=1, mode="clip")
        picked: NDArray[Any] = source.take(positions + _row_starts(source), mode="clip")
        return picked

    def of_rows(self, rows: Ints) -> ColumnWindows:
        """Return the windows of the series at the ascending indexes ``rows``."""
        if len(rows) == len(self.block.labels):
            return self
        first, counts = (self.first, self.counts) if len(self.first) == 1 else (self.first[rows], self.counts[rows])
        return ColumnWindows(rows_of(self.block, rows), self.moments, self.length, self.times, first, counts)

    def between(self, first: Ints, end: Ints) -> ColumnWindows:
        """Return windows at the same steps, with the samples from the indexes ``first`` up to ``end``."""
        first, counts = np.broadcast_arrays(first, np.maximum(end - first, 0))
        return ColumnWindows(self.block, self.moments, self.length, self.times, first, counts)

    def only(self, wanted: Bools) -> ColumnWindows:
        """Empty the windows that are not ``wanted``."""
        return self.between(self.first, self.first + self.counts * wanted)

    def slices(self, wanted: Bools | None = None) -> tuple[Ints, Ints]:
        """Return where each window starts in the flattened samples, and its length: 0 unless it is ``wanted``."""
        counts = np.empty(self.shape, np.int64)
        counts[:] = self.counts if wanted is None else self.counts * wanted
        return (self.first + _row_starts(self.block.values)).ravel(), counts.ravel()

    def batches(self, wanted: Bools | None = None) -> Iterator[Slices]:
        """Yield the ``slices`` that have samples."""
        return in_batches(*self.slices(wanted))

    def growth(self, prefix_sums: NDArray[Any]) -> NDArray[Any]:
        """Return each window's sum, given the sums of the first 0, 1, 2, ... samples of each series."""
        sums: NDArray[Any] = self.at(prefix_sums, self.first + self.counts) - self.at(prefix_sums, self.first)
        return sums

    def total(self, source: NDArray[Any]) -> NDArray[Any]:
        """Return the sum over each window of ``source``, a matrix with one number per sample.

        It is exact for integers, and counts the samples that a mask marks.
        """
        dtype = np.promote_types(source.dtype, np.int32)
        if self.first.size == 1:
            first = self.first.item()
            return np.add.reduce(source[:, first : first + self.counts.item()], axis=1, dtype=dtype, keepdims=True)
        sums = np.zeros((len(source), source.shape[1] + 1), dtype)
        source.cumsum(axis=1, dtype=sums.dtype, out=sums[:, 1:])
        return self.growth(sums)


def _row_starts(matrix: NDArray[Any]) -> Ints:
    return np.arange(0, matrix.size, matrix.shape[1])[:, np.newaxis]


type ColumnFunction = Callable[[ColumnWindows, tuple[Floats, ...]], tuple[Floats, Bools]]
"""A vectorized range function. It returns a value per window and a mask of the valid ones."""


def metric_names(block: Block, rows: Ints) -> list[str]:
    """Return the distinct metric names of some series, for annotations."""
    return list(dict.fromkeys(dict(block.labels[row]).get(NAME, "") for row in np.unique(rows).tolist()))
