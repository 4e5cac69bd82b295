"""Reads some series of many column blocks on disk at once, with no work for each column block once they are decoded."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.tsdb.core.series_set import PageCache, Segments, SeriesSlice, Times, Values
from sextant._systems.prometheus.tsdb.disk.column_reader import DecodedPages


class DecodedColumns(NamedTuple):
    """The samples of some columns of a block, without the other series of their pages."""

    times: Times
    """The timestamps of each column block, one after another."""
    values: Values
    """The values of each column, one after another."""
    shifted_times: Times
    """``times`` plus the shift of their column block, which makes them ascending, so that one search serves all."""
    shifts: Times
    column_block_of: NDArray[np.intp]
    value_offsets: NDArray[np.intp]
    """For each column, the index of a sample in ``values`` minus its index in ``times``."""

    @classmethod
    def of(
        cls, decoded: DecodedPages, column_blocks: NDArray[np.void], pages: NDArray[np.void], columns: NDArray[np.intp]
    ) -> DecodedColumns:
        """Decode ascending ``columns``. ``column_blocks`` and ``pages`` have the directory entries for each."""
        _, firsts, column_block_of = np.unique(column_blocks["offset"], return_index=True, return_inverse=True)
        times = [decoded.times(*entry) for entry in column_blocks[firsts][["offset", "size", "rows"]].tolist()]
        lengths, counts = np.array(list(map(len, times))), column_blocks["rows"].astype(np.intp)
        starts, rows = run_starts(pages["offset"]), columns - pages["first_column"]
        entries = zip(pages[starts][["offset", "size", "columns"]].tolist(), counts[starts].tolist(), strict=True)
        values = [
            decoded.values(offset, size, series, count).take(rows[start:end], axis=0)
            for ((offset, size, series), count), (start, end) in zip(
                entries, pairwise([*starts.tolist(), len(columns)]), strict=True
            )
        ]
        span = column_blocks["last_time"].max() - column_blocks["first_time"].min() + 1
        all_times, shifts = np.concatenate(times), np.arange(len(times)) * span
        value_offsets = counts.cumsum() - counts - (lengths.cumsum() - lengths)[column_block_of]
        shifted_times = all_times + shifts.repeat(lengths)
        return cls(all_times, np.concatenate(values, axis=None), shifted_times, shifts, column_block_of, value_offsets)


@dataclass(frozen=True, slots=True)
class BlockSegmentReader:
    """A ``SegmentReader`` of a block. Selectors that match the same series share their entry in the cache."""

    series_ids: NDArray[np.intp]
    first_time: int
    last_time: int
    """The time range of the series' column blocks."""
    decode: Callable[[], DecodedColumns]
    cache: PageCache
    key: Hashable

    def _columns(self) -> DecodedColumns:
        columns: DecodedColumns | None = self.cache.get(self.key)
        if columns is None:
            columns = self.decode()
            self.cache.put(self.key, columns, sum(array.nbytes + 256 for array in columns))
        return columns

    def slices(self, start: int, end: int) -> list[SeriesSlice]:
        start, end = max(start, self.first_time), min(end, self.last_time)
        if start > end:
            return []
        columns = self._columns()
        times, values, shifted = columns.times.data, columns.values.data, columns.shifted_times.data
        windows = [
            (bisect_left(shifted, start + shift), bisect_right(shifted, end + shift))
            for shift in columns.shifts.tolist()
        ]
        slices: list[SeriesSlice] = []
        for series_id, column_block, offset in zip(
            self.series_ids.tolist(), columns.column_block_of.tolist(), columns.value_offsets.tolist(), strict=True
        ):
            first, last = windows[column_block]
            if first < last:
                slices.append((series_id, times[first:last], values[first + offset : last + offset]))
        return slices

    def read(self, start: int, end: int) -> list[Segments]:
        if start > self.last_time or end < self.first_time:
            return []
        times, values, shifted_times, shifts, column_block_of, value_offsets = self._columns()
        firsts = shifted_times.searchsorted(shifts + max(start, self.first_time))[column_block_of]
        ends = shifted_times.searchsorted(shifts + (min(end, self.last_time) + 1))[column_block_of]
        return [Segments(self.series_ids, ends - firsts, firsts, firsts + value_offsets, times, values)]
