"""Native histograms in columnar form: a matrix with a row per histogram and a column per bucket."""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import repeat
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram

COUNT: Final = 0
SUM: Final = 1
ZERO_COUNT: Final = 2
FIRST_BUCKET: Final = 3
"""The columns of a ``HistogramTable``. The positive buckets start here, and the negative ones follow them."""

_HINTS: Final = tuple(CounterResetHint)


class BucketSchema(NamedTuple):
    """What gives bucket indexes their bounds. Histograms that agree on it can be added bucket by bucket."""

    schema: int
    zero_threshold: float
    custom_values: tuple[float, ...]

    @classmethod
    def of(cls, histogram: Histogram) -> BucketSchema:
        return cls(histogram.schema, histogram.zero_threshold, histogram.custom_values)


@dataclass(frozen=True, slots=True)
class HistogramTable:
    """Native histograms with the same bucket schema. A bucket whose count is 0 is absent from its histogram."""

    schema: BucketSchema
    positive: tuple[int, ...]
    negative: tuple[int, ...]
    """The bucket index of each column, in ascending order."""
    numbers: NDArray[np.float64]
    hints: NDArray[np.uint8]
    """The counter reset hint of each histogram."""

    @classmethod
    def of(cls, histograms: Sequence[Histogram]) -> HistogramTable:
        """Convert one or more histograms that have the same bucket schema."""
        positive = tuple(sorted(set().union(*(histogram.positive for histogram in histograms))))
        negative = tuple(sorted(set().union(*(histogram.negative for histogram in histograms))))
        return cls.with_buckets(histograms, positive, negative)

    @classmethod
    def with_buckets(
        cls, histograms: Sequence[Histogram], positive: tuple[int, ...], negative: tuple[int, ...]
    ) -> HistogramTable:
        """Convert as ``of`` does, to columns for the given bucket indexes, which include those of the histograms."""
        zeros = repeat(0.0)
        numbers: list[float] = []
        for histogram in histograms:
            numbers += histogram.count, histogram.sum, histogram.zero_count
            numbers += map(histogram.positive.get, positive, zeros, strict=False)
            numbers += map(histogram.negative.get, negative, zeros, strict=False)
        matrix = np.array(numbers, np.float64).reshape(len(histograms), -1)
        hints = np.frombuffer(bytes(histogram.reset_hint for histogram in histograms), np.uint8)
        return cls(BucketSchema.of(histograms[0]), positive, negative, matrix, hints)

    def __len__(self) -> int:
        return len(self.hints)

    @property
    def size(self) -> int:
        return self.numbers.size

    @property
    def is_custom(self) -> bool:
        return self.schema.schema == CUSTOM_BUCKETS

    def take(self, rows: slice | NDArray[np.intp]) -> HistogramTable:
        numbers = self.numbers[rows] if isinstance(rows, slice) else self.numbers.take(rows, axis=0)
        return HistogramTable(self.schema, self.positive, self.negative, numbers, self.hints[rows])

    def holding(self, numbers: NDArray[np.float64], hints: NDArray[np.uint8]) -> HistogramTable:
        """Return a table of other histograms that have the same columns."""
        return HistogramTable(self.schema, self.positive, self.negative, numbers, hints)

    def histograms(self) -> Iterator[Histogram]:
        schema, zero_threshold, custom_values = self.schema
        middle = FIRST_BUCKET + len(self.positive)
        for row, hint in zip(self.numbers.tolist(), self.hints.tolist(), strict=True):
            yield Histogram(
                schema,
                row[COUNT],
                row[SUM],
                zero_threshold,
                row[ZERO_COUNT],
                {index: count for index, count in zip(self.positive, row[FIRST_BUCKET:middle], strict=True) if count},
                {index: count for index, count in zip(self.negative, row[middle:], strict=True) if count},
                custom_values,
                _HINTS[hint],
            )

    def decreases(self, rows: NDArray[np.intp]) -> NDArray[np.bool_]:
        """Return whether any count of the histograms in ``rows`` is below that of the histogram before."""
        is_lower = self.numbers[rows] < self.numbers[rows - 1]
        is_lower[:, SUM] = False
        return np.asarray(is_lower.any(axis=1))


def united_buckets(tables: Sequence[HistogramTable]) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return the positive and the negative bucket indexes that any of the tables has."""
    positive = sorted(set().union(*{table.positive for table in tables}))
    negative = sorted(set().union(*{table.negative for table in tables}))
    return tuple(positive), tuple(negative)


def concatenated(tables: Sequence[HistogramTable]) -> HistogramTable:
    """Concatenate one or more tables that have the same bucket schema. The result has the buckets of all."""
    return tables[0] if len(tables) == 1 else widened(tables, *united_buckets(tables))


def widened(tables: Sequence[HistogramTable], positive: tuple[int, ...], negative: tuple[int, ...]) -> HistogramTable:
    """Concatenate tables into one with the given bucket indexes, which include theirs."""
    hints = np.concatenate([table.hints for table in tables])
    width = FIRST_BUCKET + len(positive) + len(negative)
    if all(table.numbers.shape[1] == width for table in tables):
        numbers = np.concatenate([table.numbers for table in tables])
        return HistogramTable(tables[0].schema, positive, negative, numbers, hints)
    numbers, first = np.zeros((len(hints), width)), 0
    for table in tables:
        source, middle = table.numbers, FIRST_BUCKET + len(table.positive)
        rows = numbers[first : first + len(source)]
        first += len(source)
        if source.shape[1] == width:
            rows[:] = source
            continue
        rows[:, :FIRST_BUCKET] = source[:, :FIRST_BUCKET]
        if table.positive:
            rows[:, _columns(table.positive, positive, FIRST_BUCKET)] = source[:, FIRST_BUCKET:middle]
        if table.negative:
            rows[:, _columns(table.negative, negative, FIRST_BUCKET + len(positive))] = source[:, middle:]
    return HistogramTable(tables[0].schema, positive, negative, numbers, hints)


def _columns(some: tuple[int, ...], buckets: tuple[int, ...], first_column: int) -> slice | NDArray[np.intp]:
    """Return the columns of ``some`` of the ``buckets``, which begin at ``first_column``."""
    start = bisect_left(buckets, some[0])
    if buckets[start + len(some) - 1] == some[-1]:
        return slice(first_column + start, first_column + start + len(some))
    return np.fromiter(buckets, np.int64).searchsorted(np.fromiter(some, np.int64)) + first_column
