"""Column blocks: head samples with shared timestamps, one row per scrape."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.model.samples import ABSENT, is_absent
from sextant._systems.prometheus.tsdb.core.series_set import (
    HistogramFragment,
    Histograms,
    Locations,
    Segments,
    SeriesSlice,
    Times,
    Values,
)
from sextant._systems.prometheus.tsdb.core.shapes import Refs, grown
from sextant._systems.prometheus.tsdb.head.histogram_tables import HistogramTables, SeriesTable

KEY_ROWS: Final = 16
"""The interval between key rows.

A key row is a scrape written to the WAL in full; the scrapes after it are XORed with it.
"""

_FIRST_ROWS: Final = 16


class ColumnBlock:
    """One target's samples in the head, with a row per scrape and a column per series.

    One thread writes and others may read: rows never change once ``count`` includes them.
    """

    __slots__ = ("_histograms", "_tables", "_time_view", "_times", "_values", "count", "number", "refs")

    def __init__(self, number: int, refs: Refs) -> None:
        self.number = number
        self.refs = refs
        """The series reference of each column."""
        self.count = 0
        self._times: Times = np.zeros(_FIRST_ROWS, np.int64)
        self._time_view = self._times.data  # bisecting it is much faster than a call of numpy
        # Shape (scrapes, series), with spare capacity in both. Packed histograms are keyed by column, then by row.
        self._values: Values = np.empty((_FIRST_ROWS, len(refs)))
        self._histograms: dict[int, dict[int, bytes]] = {}
        self._tables = HistogramTables()

    @property
    def last_time(self) -> int | None:
        return int(self._times[self.count - 1]) if self.count else None

    @property
    def times(self) -> Times:
        count = self.count
        return self._times[:count]

    @property
    def size(self) -> int:
        return self.count * len(self.refs) * 8

    def add_columns(self, refs: Refs) -> None:
        """Add columns for new series. They have no samples in the existing rows."""
        width = len(self.refs) + len(refs)
        if width > self._values.shape[1]:
            spare = width // 8 if self.count else 0  # most targets never add a series
            values = np.empty((len(self._values), width + spare))
            values[: self.count] = ABSENT
            values[: self.count, : len(self.refs)] = self._values[: self.count, : len(self.refs)]
            self._values = values
        self.refs = np.concatenate((self.refs, refs))

    def append(self, time: int, values: Values, histograms: Mapping[int, Histogram]) -> None:
        """Append one scrape as a row, with a value for each series. ``time`` must be later than all previous rows."""
        row = self.count
        if row == len(self._times):
            self._times = grown(self._times, 2 * row)
            self._time_view = self._times.data
            grown_values = np.empty((2 * row, self._values.shape[1]))
            grown_values[:row] = self._values
            self._values = grown_values
        self._times[row] = time
        self._values[row, : len(values)] = values
        self._values[row, len(values) :] = ABSENT
        columns = HistogramColumns.of(histograms)
        for column, histogram in zip(columns.places.tolist(), columns.packed, strict=True):
            self._histograms.setdefault(column, {})[row] = histogram
        self.count = row + 1

    def fill(self, times: Times, values: Values) -> None:
        """Give an empty column block its rows. It takes over the arrays."""
        self._times, self._time_view, self._values = times, times.data, values
        self.count = len(times)

    def newest(self, columns: NDArray[np.integer]) -> tuple[NDArray[np.intp], Values]:
        """Return the row of each column's newest sample (-1 if none), and its value (``ABSENT`` for a histogram)."""
        rows = np.full(len(columns), -1, np.intp)
        values = np.full(len(columns), ABSENT)
        if self._histograms:
            rows[:] = [max(self._histograms.get(column, (-1,))) for column in columns.tolist()]
        pending = np.arange(len(columns))
        for row in range(self.count - 1, -1, -1):
            pending = pending[rows[pending] < row]
            if not len(pending):
                break
            row_values = self._values[row, columns[pending]]
            is_present = ~is_absent(row_values)
            rows[pending[is_present]] = row
            values[pending[is_present]] = row_values[is_present]
        return rows, values

    def key_row(self) -> Values | None:
        """Return the key row that the next row is XORed with in the WAL, or None if the next is itself a key row."""
        key = self.count - self.count % KEY_ROWS
        return None if key == self.count else self._values[key, : len(self.refs)]

    def between(self, start: int, end: int) -> tuple[int, int]:
        """Return the half-open range of row indexes whose timestamps are from ``start`` to ``end`` inclusive."""
        count, times = self.count, self._time_view
        first = bisect_left(times, start, 0, count)
        return first, bisect_right(times, end, first, count)

    def window(self, columns: slice | NDArray[np.intp], first: int, last: int) -> tuple[Times, Values]:
        """Return the timestamps and the floats of some rows, with a row per series. They may be views."""
        rows = self._values[first:last]
        return self._times[first:last], (rows[:, columns] if isinstance(columns, slice) else rows.take(columns, 1)).T

    def slice_of(self, series_id: int, column: int, first: int, last: int) -> SeriesSlice:
        return series_id, self._time_view[first:last], self._values[first:last, column].tobytes()

    def floats(self, columns: NDArray[np.intp], first: int, last: int) -> Values:
        """Read like ``read``, but without the native histograms."""
        return np.ascontiguousarray(self._values[first:last].take(columns, axis=1).T)

    def has_histograms(self, columns: NDArray[np.intp]) -> bool:
        return bool(self._histograms) and not self._histograms.keys().isdisjoint(columns.tolist())

    def histogram_tables(self, column: int) -> Sequence[SeriesTable]:
        """Return the native histograms of a series, with their row indexes."""
        by_row = self._histograms.get(column)
        return self._tables.of_packed(column, by_row) if by_row else ()

    def read(self, columns: NDArray[np.intp], first: int, last: int) -> tuple[Values, Histograms]:
        """Read the series at ``columns``, from row ``first`` up to but excluding ``last``.

        The result is transposed: it has one row per series.
        """
        values = self.floats(columns, first, last)
        if not self._histograms:
            return values, {}
        histograms = {}
        for index, column in enumerate(columns.tolist()):
            by_row = self._histograms.get(column)
            if by_row and (rows := [row for row in range(first, last) if row in by_row]):
                histograms[index] = HistogramColumns(np.array(rows) - first, [by_row[row] for row in rows])
        return values, histograms


class HeadSegmentReader:
    """A ``SegmentReader`` of the head."""

    def __init__(self, column_blocks: Sequence[ColumnBlock], located: Locations, limit: int) -> None:
        self._series_ids, self._limit = located.members, limit
        self._parts: list[tuple[ColumnBlock, NDArray[np.intp], slice | NDArray[np.intp]]] = []
        """Each column block with its selected columns, and the same as a slice if they are adjacent."""
        for start, end in pairwise([*run_starts(located.panels).tolist(), len(located.panels)]):
            columns = located.columns[start:end]
            low, high = columns.item(0), columns.item(-1) + 1
            index = slice(low, high) if high - low == end - start else columns
            self._parts.append((column_blocks[located.panels.item(start)], columns, index))

    def read(self, start: int, end: int) -> list[Segments] | None:
        all_times, all_values, samples_left = [], [], self._limit
        for column_block, columns, index in self._parts:
            first, last = column_block.between(start, end)
            samples_left -= (last - first) * len(columns)
            if samples_left < 0 or column_block.has_histograms(columns):
                return None
            times, values = column_block.window(index, first, last)
            all_times.append(times)
            all_values.append(values)
        return [Segments.of_matrices(self._series_ids, all_times, all_values)]

    def slices(self, start: int, end: int) -> list[SeriesSlice] | None:
        slices, series_ids, samples_left = [], iter(self._series_ids.tolist()), self._limit
        for column_block, columns, _ in self._parts:
            first, last = column_block.between(start, end)
            samples_left -= (last - first) * len(columns)
            if samples_left < 0 or column_block.has_histograms(columns):
                return None
            for column in columns.tolist():
                series_id = next(series_ids)
                if first < last:
                    slices.append(column_block.slice_of(series_id, column, first, last))
        return slices


@dataclass(frozen=True, slots=True)
class HeadColumnReader:
    """A ``ColumnReader`` of the head."""

    column_block: ColumnBlock
    columns: NDArray[np.intp]

    @property
    def has_histograms(self) -> bool:
        return self.column_block.has_histograms(self.columns)

    def window(self, start: int, end: int) -> tuple[Times, int]:
        first, last = self.column_block.between(start, end)
        return self.column_block.times[first:last], first

    def values(self, first: int, last: int) -> Values:
        return self.column_block.floats(self.columns, first, last)

    def histograms(self, members: slice, first: int, times: Times) -> Iterator[tuple[int, HistogramFragment]]:
        for member, column in enumerate(self.columns[members].tolist(), members.start):
            for table in self.column_block.histogram_tables(column):
                if rows := table.rows(first, first + len(times)):
                    is_gapless = rows.stop - rows.start == len(times)
                    yield member, table.fragment(rows, times if is_gapless else times[table.positions[rows] - first])
