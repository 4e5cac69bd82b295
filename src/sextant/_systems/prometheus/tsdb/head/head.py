"""The head: the newest samples, in memory until they are flushed to a block."""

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
from sextant._shared.promlib.model.labels import Labels, Matcher
from sextant._systems.prometheus.tsdb.core.counter_resets import LastHistograms
from sextant._systems.prometheus.tsdb.core.series_set import (
    BufferedSamples,
    Histograms,
    Locations,
    PageCache,
    Piece,
    SeriesSlice,
    Times,
    Values,
)
from sextant._systems.prometheus.tsdb.core.shapes import Ids, Refs
from sextant._systems.prometheus.tsdb.core.symbols import Symbols
from sextant._systems.prometheus.tsdb.core.tombstones import Tombstone, masked
from sextant._systems.prometheus.tsdb.head.column_block import ColumnBlock, HeadColumnReader, HeadSegmentReader
from sextant._systems.prometheus.tsdb.head.column_index import ColumnIndex
from sextant._systems.prometheus.tsdb.head.index import HeadIndex
from sextant._systems.prometheus.tsdb.head.sample_buffer import SampleBuffer

NEVER: Final = -(1 << 63)


@dataclass(frozen=True, slots=True)
class ColumnBlockPiece:
    """A lazy reader for selected series of one in-memory column block (series stored with shared timestamps)."""

    members: NDArray[np.intp]
    times: Times
    column_block: ColumnBlock
    columns: NDArray[np.intp]
    first: int

    def read(self, member_indexes: NDArray[np.intp]) -> tuple[Values, Histograms]:
        return self.column_block.read(self.columns[member_indexes], self.first, self.first + len(self.times))


class Head:
    """The in-memory head. One thread writes and others may read. Input is already validated and in the WAL."""

    def __init__(self) -> None:
        self.index = HeadIndex()
        self.column_blocks: list[ColumnBlock] = []
        self.loose = SampleBuffer()
        self.last_histograms = LastHistograms()
        self.deletions: tuple[Tombstone, ...] = ()
        self.first_time = -NEVER - 1
        self.last_time = NEVER
        self.sample_count = 0
        self._columns = ColumnIndex()
        self._histogram_refs: set[int] = set()
        self._last_buffered_times: Times = np.zeros(0, np.int64)
        self._last_buffered_values: Values = np.zeros(0)
        self._sequence = 0
        """A sequence lock for those two arrays: it is odd while they are being written."""

    @property
    def is_empty(self) -> bool:
        return self.last_time == NEVER

    @property
    def symbols(self) -> Symbols:
        return self.index.symbols

    # writing

    def add_column_block(self, refs: Refs) -> ColumnBlock:
        column_block = ColumnBlock(len(self.column_blocks), refs[:0])
        self.column_blocks.append(column_block)
        self.add_columns(column_block, refs)
        return column_block

    def add_columns(self, column_block: ColumnBlock, refs: Refs) -> None:
        first = len(column_block.refs)
        column_block.add_columns(refs)
        self._reserve()
        self._columns.add(refs, column_block.number, first)
        self.index.touch(refs)

    def add_row(
        self, column_block: ColumnBlock, time: int, values: Values, histograms: Mapping[int, Histogram]
    ) -> None:
        histograms = HistogramColumns.of(histograms)
        column_block.append(time, values, histograms)
        self._note_histograms(column_block.refs, histograms)
        self.sample_count += len(values)
        self._extend_time_range(time, time)

    def add_matrix(self, refs: Refs, times: Times, values: Values) -> None:
        """Add a whole column block: the floats of distinct series, with a row for each of the ascending ``times``."""
        self.add_column_block(refs).fill(times, values)
        self.sample_count += values.size
        self._extend_time_range(times.item(0), times.item(-1))

    def add_loose(self, refs: Refs, times: Times, values: Values, histograms: Mapping[int, Histogram]) -> None:
        """Add individual samples, in any time order, to the head's sample buffer.

        ``refs``, ``times`` and ``values`` are parallel arrays, and ``histograms`` is keyed by index into them.
        """
        self._reserve()
        self._sequence += 1
        np.maximum.at(self._last_buffered_times, refs, times)
        is_newest = times == self._last_buffered_times[refs]
        self._last_buffered_values[refs[is_newest]] = values[is_newest]
        self._sequence += 1
        histograms = HistogramColumns.of(histograms)
        self.loose.add(refs, times, values, histograms)
        self._note_histograms(refs, histograms)
        self.sample_count += len(refs)
        self._extend_time_range(int(times.min()), int(times.max()))

    def delete(self, refs: Refs, start: int, end: int) -> None:
        self.deletions = (*self.deletions, Tombstone(refs, start, end))

    def _note_histograms(self, refs: Refs, histograms: HistogramColumns) -> None:
        if histograms and (new := set(refs[histograms.places].tolist()) - self._histogram_refs):
            self._histogram_refs |= new
            self.index.touch(np.fromiter(new, np.int32))

    def _extend_time_range(self, first: int, last: int) -> None:
        self.first_time = min(self.first_time, first)
        self.last_time = max(self.last_time, last)

    def _reserve(self) -> None:
        """Grow the per-series arrays to cover all series in the head's index."""
        missing = self.index.count - len(self._last_buffered_times)
        if missing > 0:
            growth = missing + len(self._last_buffered_times) // 2
            self._last_buffered_values = np.append(self._last_buffered_values, np.zeros(growth))
            self._last_buffered_times = np.append(self._last_buffered_times, np.full(growth, NEVER, np.int64))

    def spans(self, length: int) -> list[int]:
        """Divide time into aligned ranges of ``length``, and return the start of each range that contains samples."""
        times = [column_block.times for column_block in self.column_blocks] + self.loose.times()
        range_numbers: set[int] = set()
        for part in filter(len, times):
            first, last = int(part.min()) // length, int(part.max()) // length
            range_numbers.update((first, last) if last - first < 2 else np.unique(part // length).tolist())
        return [number * length for number in sorted(range_numbers)]

    @property
    def size(self) -> int:
        """The memory used by the head's samples, in bytes."""
        return sum(column_block.size for column_block in self.column_blocks) + self.loose.count * 20

    # the newest sample of each series

    def newest(self, refs: Refs) -> tuple[Times, Values]:
        """Return the timestamp and value of each series' newest sample. The timestamp is ``NEVER`` if there is none."""
        self._reserve()
        times, values = self._last_buffered_times[refs], self._last_buffered_values[refs]
        for number, indexes, columns in self._columns.by_column_block(refs):
            rows, newest_values = self.column_blocks[number].newest(columns)
            newest_times = np.where(rows >= 0, np.append(self.column_blocks[number].times, NEVER)[rows], NEVER)
            is_newer = newest_times > times[indexes]
            times[indexes[is_newer]], values[indexes[is_newer]] = newest_times[is_newer], newest_values[is_newer]
        return times, values

    # reading: see ``series_set.Source``

    def select(self, matchers: Sequence[Matcher]) -> Refs:
        return self.index.select(matchers)

    def label_names(self, matchers: Sequence[Matcher]) -> set[str]:
        return self.index.label_names(matchers)

    def label_values(self, name: str, matchers: Sequence[Matcher]) -> set[str]:
        return self.index.label_values(name, matchers)

    def labels(self, refs: Refs) -> list[Labels]:
        return self.index.labels(refs)

    def rows(self, refs: Refs) -> Iterator[tuple[tuple[int, ...], NDArray[np.intp], Ids]]:
        return self.index.rows(refs)

    @property
    def version(self) -> int:
        return self.index.count + self._columns.count + len(self._histogram_refs) + len(self.deletions)

    def version_of(self, metric: str) -> int:
        return self.index.version_of(metric) + len(self.deletions)

    def is_unaffected(self, matchers: Sequence[Matcher], version: int) -> bool:
        return not self.deletions and self.index.is_unaffected(matchers, version)

    def histogram_members(self, refs: Refs) -> NDArray[np.intp]:
        if len(self._histogram_refs) < len(refs):
            wanted = np.array(list(self._histogram_refs), np.int32)
            members = refs.searchsorted(wanted)
            is_found: NDArray[np.bool_] = refs.take(members, mode="clip") == wanted
            return members[is_found]
        return refs.searchsorted(np.fromiter(self._histogram_refs.intersection(refs.tolist()), np.int32))

    def locate(self, refs: Refs, start: int, end: int) -> Locations:  # noqa: ARG002 - any column block may yet get samples
        return self._columns.locate(refs)

    def readers(
        self,
        column_blocks: NDArray[np.intp],
        columns: NDArray[np.intp],
        starts: NDArray[np.intp],
        cache: PageCache,  # noqa: ARG002 - the interface of a block
    ) -> list[HeadColumnReader]:
        edges = pairwise([*starts.tolist(), len(columns)])
        return [
            HeadColumnReader(self.column_blocks[number], columns[start:end])
            for number, (start, end) in zip(column_blocks.tolist(), edges, strict=True)
        ]

    def segment_reader(self, located: Locations, limit: int, pages: PageCache, cache: PageCache) -> HeadSegmentReader:  # noqa: ARG002 - the interface of a block
        return HeadSegmentReader(self.column_blocks, located, limit)

    def last_buffered(self, refs: Refs) -> tuple[Times, Values] | None:
        sequence = self._sequence
        if sequence % 2 or refs.item(-1) >= len(self._last_buffered_times):
            return None
        samples = self._last_buffered_times.take(refs), self._last_buffered_values.take(refs)
        return samples if sequence == self._sequence else None

    def buffered_slices(
        self, refs: Refs, series_ids: NDArray[np.intp], start: int, end: int
    ) -> list[SeriesSlice] | None:
        if not self.loose.count or max(self._last_buffered_times.take(refs, mode="clip").tolist()) < start:
            return []
        return self.loose.slices(refs.tolist(), series_ids.tolist(), start, end)

    def has_buffered(self, refs: Refs, start: int) -> bool:
        return bool(self.loose.count and np.count_nonzero(self._last_buffered_times.take(refs, mode="clip") >= start))

    def buffered(self, refs: Refs, start: int, end: int) -> BufferedSamples | None:
        if not self.has_buffered(refs, start):
            return None
        run = self.loose.of(refs, start, end)
        histograms = list(self.loose.histograms(refs, start, end))
        return BufferedSamples(refs.searchsorted(run.refs), run.times, run.values, histograms)

    def pieces(self, refs: Refs, start: int, end: int) -> Iterator[Piece]:
        deletions = self.deletions
        for piece in self._all_pieces(refs, start, end):
            yield masked(piece, refs, deletions)

    def _all_pieces(self, refs: Refs, start: int, end: int) -> Iterator[Piece]:
        for number, members, columns in self._columns.by_column_block(refs):
            column_block = self.column_blocks[number]
            first, last = column_block.between(start, end)
            if first < last:
                yield ColumnBlockPiece(members, column_block.times[first:last], column_block, columns, first)
        if self.loose.count:
            yield from self.loose.pieces(refs, start, end)
