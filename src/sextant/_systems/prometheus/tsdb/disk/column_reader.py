"""Reads some series of a column block on disk, through the cache of decoded pages."""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.model.histogram_table import HistogramTable
from sextant._systems.prometheus.model.samples import ABSENT
from sextant._systems.prometheus.tsdb.core.series_set import HistogramFragment, PageCache, Times, Values
from sextant._systems.prometheus.tsdb.disk import pages

_ENTRY_BYTES: Final = 400
"""The memory of a cache entry apart from its numbers."""
_NO_TIMES: Final[Times] = np.zeros(0, np.int64)


class DecodedPages:
    """The pages of one block in decoded form. Cached arrays are shared between queries, and so are read-only."""

    def __init__(self, block: object, load: Callable[[int, int], memoryview | None], cache: PageCache) -> None:
        """``block`` identifies the block in the cache. ``load`` reads a page by offset and size, or None if corrupt."""
        self._block, self._load, self._cache = block, load, cache

    def times(self, offset: int, size: int, count: int) -> Times:
        times: Times | None = self._cache.get((self._block, offset))
        if times is None:
            page = self._load(offset, size)
            times = _NO_TIMES if page is None else pages.decode_times(page, count)
            times.flags.writeable = False
            self._cache.put((self._block, offset), times, times.nbytes + _ENTRY_BYTES)
        return times

    def values(self, offset: int, size: int, series: int, count: int) -> Values:
        values: Values | None = self._cache.get((self._block, offset))
        if values is None:
            page = self._load(offset, size)
            values = np.full((series, count), ABSENT) if page is None else pages.decode_values(page, series, count)
            values.flags.writeable = False
            self._cache.put((self._block, offset), values, values.nbytes + _ENTRY_BYTES)
        return values

    def histograms(self, offset: int, size: int) -> list[tuple[NDArray[np.int64], HistogramTable]]:
        runs: list[tuple[NDArray[np.int64], HistogramTable]] | None = self._cache.get((self._block, offset))
        if runs is None:
            page = self._load(offset, size)
            runs = [] if page is None else pages.decode_histogram_tables(page)
            weight = sum(table.numbers.nbytes + time_indexes.nbytes + 4 * _ENTRY_BYTES for time_indexes, table in runs)
            self._cache.put((self._block, offset), runs, weight + _ENTRY_BYTES)
        return runs


@dataclass(slots=True)
class BlockColumnReader:
    """A ``ColumnReader`` of a block."""

    decoded: DecodedPages
    column_block: Sequence[int]
    """The column block's first and last timestamp, its number of timestamps, and their page's offset and size."""
    value_pages: Sequence[tuple[int, int, int, slice | NDArray[np.intp]]]
    """The offset, size and number of series of each page, and which of its series are read."""
    order: NDArray[np.intp] | None
    """For each of the reader's series, its index among those read from the pages. None if they are in that order."""
    histogram_pages: Sequence[tuple[int, int, int]]
    """The index of each series that has native histograms, and their page's offset and size."""

    @property
    def has_histograms(self) -> bool:
        return bool(self.histogram_pages)

    def window(self, start: int, end: int) -> tuple[Times, int]:
        first_time, last_time, count, offset, size = self.column_block
        if first_time > end or last_time < start:
            return _NO_TIMES, 0
        times = self.decoded.times(offset, size, count)
        first = int(times.searchsorted(start)) if first_time < start else 0
        return times[first : times.searchsorted(end, side="right") if last_time > end else None], first

    def values(self, first: int, last: int) -> Values:
        count = self.column_block[2]
        if len(self.value_pages) == 1 and self.order is None:
            offset, size, series, rows = self.value_pages[0]
            return self.decoded.values(offset, size, series, count)[rows, first:last]
        parts = [
            self.decoded.values(offset, size, series, count)[rows, first:last]
            for offset, size, series, rows in self.value_pages
        ]
        values = parts[0] if len(parts) == 1 else np.concatenate(parts)
        return values if self.order is None else values[self.order]

    def histograms(self, members: slice, first: int, times: Times) -> Iterator[tuple[int, HistogramFragment]]:
        low, high = (bisect_left(self.histogram_pages, (member,)) for member in (members.start, members.stop))
        for member, offset, size in self.histogram_pages[low:high]:
            for time_indexes, table in self.decoded.histograms(offset, size):
                rows = slice(*time_indexes.searchsorted((first, first + len(times))).tolist())
                if rows.start < rows.stop:
                    yield member, HistogramFragment(times[time_indexes[rows] - first], table.take(rows))


def value_pages(
    directory: NDArray[np.void], of_page: NDArray[np.intp], columns: NDArray[np.intp]
) -> tuple[list[tuple[int, int, int, slice | NDArray[np.intp]]], NDArray[np.intp] | None]:
    """Return a reader's ``value_pages`` and ``order``. ``of_page`` is each column's index in the page ``directory``."""
    order = None
    if (columns[1:] < columns[:-1]).any():
        ascending = columns.argsort()
        columns, of_page, order = columns[ascending], of_page[ascending], ascending.argsort()
    starts = run_starts(of_page).tolist()
    reader_pages: list[tuple[int, int, int, slice | NDArray[np.intp]]] = []
    for entry, start, end in zip(directory[of_page[starts]].tolist(), starts, [*starts[1:], len(columns)], strict=True):
        offset, size, first_column, series, *_ = entry
        low, high = int(columns[start]) - first_column, int(columns[end - 1]) - first_column + 1
        rows = slice(low, high) if high - low == end - start else columns[start:end] - first_column
        reader_pages.append((offset, size, series, rows))
    return reader_pages, order
