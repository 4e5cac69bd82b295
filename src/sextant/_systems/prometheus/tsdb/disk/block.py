"""The block reader. Files are memory-mapped, so opening a block takes constant memory."""

import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from itertools import pairwise
from pathlib import Path
from typing import Final

import msgspec
import numpy as np
from isal.isal_zlib import crc32
from numpy.typing import NDArray

from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._shared.promlib.model.labels import NAME, Labels, Matcher
from sextant._systems.prometheus.model.arrays import ranges, run_starts
from sextant._systems.prometheus.model.samples import ABSENT
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError
from sextant._systems.prometheus.tsdb.core.postings import (
    MatcherCache,
    ShapeView,
    label_names,
    label_values,
    metric_name,
    select,
)
from sextant._systems.prometheus.tsdb.core.series_set import (
    ColumnReader,
    Histograms,
    Locations,
    PageCache,
    Piece,
    SeriesSlice,
    Times,
    Values,
)
from sextant._systems.prometheus.tsdb.core.shapes import Ids, Refs, label_sets
from sextant._systems.prometheus.tsdb.core.symbols import hash_text, text_set
from sextant._systems.prometheus.tsdb.core.tombstones import Tombstone, masked
from sextant._systems.prometheus.tsdb.disk import pages
from sextant._systems.prometheus.tsdb.disk.blockwriter import (
    HISTOGRAMS,
    PAGE,
    PANEL,
    SAMPLES_MAGIC,
    SERIES_MAGIC,
    VERSION,
)
from sextant._systems.prometheus.tsdb.disk.column_reader import BlockColumnReader, DecodedPages, value_pages
from sextant._systems.prometheus.tsdb.disk.meta import read_meta
from sextant._systems.prometheus.tsdb.disk.sections import Sections, check_head, map_file
from sextant._systems.prometheus.tsdb.disk.segment_reader import BlockSegmentReader, DecodedColumns
from sextant._systems.prometheus.tsdb.packed.tables import packed_rows
from sextant._systems.prometheus.tsdb.wal.records import pack_numbers, unpack_numbers

TOMBSTONES: Final = "tombstones"
MAX_TIMES: Final = 4096
"""The size of a block's timestamp cache, in column blocks (groups of series with shared timestamps)."""

_FIRST_TIME, _LAST_TIME, _ROWS, _SIZE, _OFFSET = map(
    list(PANEL.fields or ()).index, ("first_time", "last_time", "rows", "size", "offset")
)


class BlockSymbols:
    """The symbol table of a block, sorted by hash."""

    def __init__(self, series: Sections) -> None:
        self._hashes: NDArray[np.uint64] = series.array("hashes", np.dtype("<u8"))
        self._ends: NDArray[np.uint64] = series.array("text_ends", np.dtype("<u8"))
        self._texts = series.bytes("texts")

    def __len__(self) -> int:
        return len(self._hashes)

    def find(self, text: str) -> int | None:
        symbol_id = int(self._hashes.searchsorted(np.uint64(hash_text(text))))
        return symbol_id if symbol_id < len(self) and self.text(symbol_id) == text else None

    def text(self, number: int) -> str:
        start = self._ends.item(number - 1) if number else 0
        return str(self._texts[start : self._ends.item(number)], "utf-8", "surrogatepass")

    def texts(self, numbers: Sequence[int]) -> list[str]:
        ids, stored = np.array(numbers, np.intp), self._texts
        starts, ends = np.where(ids > 0, self._ends[ids - 1], 0).tolist(), self._ends[ids].tolist()
        return [str(stored[start:end], "utf-8", "surrogatepass") for start, end in zip(starts, ends, strict=True)]

    def hashes(self) -> NDArray[np.uint64]:
        return self._hashes


@dataclass(frozen=True, slots=True)
class BlockShape:
    """The series of a block that have the same label names."""

    names: tuple[str, ...]
    name_ids: tuple[int, ...]
    values: Ids
    members: Refs

    def view(self) -> tuple[Ids, Refs]:
        return self.values, self.members


@dataclass(frozen=True, slots=True)
class BlockPiece:
    """A lazy reader for selected series of one on-disk column block (series stored with shared timestamps)."""

    members: NDArray[np.intp]
    times: Times
    block: Block
    rows: int
    """The number of timestamps in the column block."""
    columns: NDArray[np.intp]
    first: int

    def read(self, member_indexes: NDArray[np.intp]) -> tuple[Values, Histograms]:
        return self.block.read(self.rows, self.columns[member_indexes], self.first, self.first + len(self.times))


class Block:
    """An on-disk block, immutable except for its tombstones. Reads are thread-safe."""

    def __init__(self, directory: Path, report: Callable[[Corruption], None]) -> None:
        self.directory = directory
        self.meta = read_meta(directory)
        self.first_time = self.meta.start
        self.last_time = self.meta.end - 1
        self._series = Sections(directory / "series", SERIES_MAGIC, VERSION)
        self._samples = map_file(directory / "samples")
        check_head(self._samples, directory / "samples", SAMPLES_MAGIC, VERSION)
        self.size = self._series.size + len(self._samples)
        self.symbols = BlockSymbols(self._series)
        self.count: int = self._series.facts["series"]
        self._column_blocks = self._series.array("panels", PANEL)
        self.pages = self._series.array("pages", PAGE)
        self._histograms = self._series.array("histograms", HISTOGRAMS)
        # Contiguous copies, as numpy would copy a field of a structured array at every search.
        self._column_block_firsts: NDArray[np.uint32] = np.ascontiguousarray(self._column_blocks["first_column"])
        self._page_firsts: NDArray[np.uint32] = np.ascontiguousarray(self.pages["first_column"])
        self._times_cache: dict[int, Times] = {}
        self._column_ends: NDArray[np.uint32] = self._series.array("column_ends", np.dtype("<u4"))
        self._columns: NDArray[np.uint32] = self._series.array("columns", np.dtype("<u4"))
        self._verdicts = MatcherCache(self.symbols)
        self._report = report
        self._reported: set[int] = set()
        self._lock = threading.Lock()
        self._cache_key = object()
        self.deletions = read_tombstones(directory / TOMBSTONES)

    @cached_property
    def _shapes(self) -> list[BlockShape]:
        values: Ids = self._series.array("values", np.dtype("<u4"))
        members: Refs = self._series.array("members", np.dtype("<i4"))
        shapes, value_offset, first_member = [], 0, 0
        for name_ids, count in self._series.facts["shapes"]:
            width = len(name_ids)
            rows = values[value_offset : value_offset + count * width].reshape(count, width)
            names = tuple(map(self.symbols.text, name_ids))
            shapes.append(BlockShape(names, tuple(name_ids), rows, members[first_member : first_member + count]))
            value_offset, first_member = value_offset + count * width, first_member + count
        return shapes

    @cached_property
    def _series_rows(self) -> tuple[Refs, Refs]:
        """The location of each series in the block's index.

        It is the number of its table (one per set of label names) and its row there.
        """
        shape_of, row_of = np.zeros(self.count, np.int32), np.zeros(self.count, np.int32)
        for shape_index, shape in enumerate(self._shapes):
            shape_of[shape.members] = shape_index
            row_of[shape.members] = np.arange(len(shape.members))
        return shape_of, row_of

    @cached_property
    def _by_metric(self) -> dict[int | None, list[BlockShape]]:
        """The index tables that have series of a metric, by the symbol of its name."""
        by_metric: dict[int | None, list[BlockShape]] = {}
        for shape in self._shapes:
            if NAME in shape.names:
                metrics = np.sort(shape.values[:, shape.names.index(NAME)])
                for metric in metrics[run_starts(metrics)].tolist():
                    by_metric.setdefault(metric, []).append(shape)
        return by_metric

    def _candidates(self, matchers: Sequence[Matcher]) -> list[BlockShape]:
        metric = metric_name(matchers)
        return self._by_metric.get(self.symbols.find(metric), []) if metric else self._shapes

    # series: see ``series_set.Source``

    def shapes(self) -> Sequence[ShapeView]:
        return self._shapes

    def select(self, matchers: Sequence[Matcher]) -> Refs:
        return select(self._candidates(matchers), self._verdicts, matchers)

    def label_names(self, matchers: Sequence[Matcher]) -> set[str]:
        return label_names(self._candidates(matchers), self._verdicts, matchers)

    def label_values(self, name: str, matchers: Sequence[Matcher]) -> set[str]:
        symbol_ids = label_values(self._candidates(matchers), self._verdicts, name, matchers)
        return text_set(self.symbols, symbol_ids)

    def rows(self, refs: Refs) -> Iterator[tuple[tuple[int, ...], NDArray[np.intp], Ids]]:
        shape_of, row_of = self._series_rows
        shape_indexes = shape_of[refs]
        for shape_index in np.bincount(shape_indexes).nonzero()[0].tolist():
            indexes = np.flatnonzero(shape_indexes == shape_index)
            shape = self._shapes[shape_index]
            yield shape.name_ids, indexes, shape.values[row_of[refs[indexes]]]

    def labels(self, refs: Refs) -> list[Labels]:
        return label_sets(self.rows(refs), len(refs), self.symbols)

    # samples

    @property
    def version(self) -> int:
        return len(self.deletions)

    def version_of(self, metric: str) -> int:  # noqa: ARG002 - the interface of a head
        return len(self.deletions)

    def is_unaffected(self, matchers: Sequence[Matcher], version: int) -> bool:  # noqa: ARG002 - the interface of a head
        return version == len(self.deletions)

    def _locations(self, refs: Refs) -> Locations:
        ends = self._column_ends[refs].astype(np.intp)
        counts = ends - np.where(refs > 0, self._column_ends[refs - 1], 0)
        columns = self._columns[ranges(ends - counts, counts)]
        column_blocks = self._column_block_firsts.searchsorted(columns, side="right") - 1
        return Locations(np.arange(len(refs)).repeat(counts), column_blocks, columns.astype(np.intp))

    def histogram_members(self, refs: Refs) -> NDArray[np.intp]:
        if not len(self._histograms):
            return np.zeros(0, np.intp)
        members, _, columns = self._locations(refs)
        return members[list(self._histogram_pages(columns))]

    def locate(self, refs: Refs, start: int, end: int) -> Locations:
        locations = self._locations(refs)
        if start <= self.first_time and self.last_time <= end:
            return locations
        entries = self._column_blocks.take(locations.panels)
        is_needed = (entries["first_time"] <= end) & (entries["last_time"] >= start)
        return Locations(*(part[is_needed] for part in locations))

    def readers(
        self, column_blocks: NDArray[np.intp], columns: NDArray[np.intp], starts: NDArray[np.intp], cache: PageCache
    ) -> list[ColumnReader]:
        decoded = DecodedPages(self._cache_key, self._page, cache)
        page_indexes = self._page_firsts.searchsorted(columns.astype(np.uint32), side="right") - 1
        entries = self._column_blocks[column_blocks][["first_time", "last_time", "rows", "offset", "size"]].tolist()
        first_pages, first_columns = self.pages[page_indexes[starts]].tolist(), columns[starts].tolist()
        histogram_pages = self._histogram_pages(columns)
        readers: list[ColumnReader] = []
        for reader_index, (start, end) in enumerate(pairwise([*starts.tolist(), len(columns)])):
            reader_histograms = [
                (index - start, *histogram_pages[index]) for index in range(start, end) if index in histogram_pages
            ]
            if end - start == 1:  # common with series churn, and worth a path without array operations
                offset, size, first_column, series_count, *_ = first_pages[reader_index]
                row = first_columns[reader_index] - first_column
                single_page = [(offset, size, series_count, slice(row, row + 1))]
                readers.append(BlockColumnReader(decoded, entries[reader_index], single_page, None, reader_histograms))
            else:
                reader_pages, order = value_pages(self.pages, page_indexes[start:end], columns[start:end])
                readers.append(
                    BlockColumnReader(decoded, entries[reader_index], reader_pages, order, reader_histograms)
                )
        return readers

    def segment_reader(
        self, located: Locations, limit: int, pages: PageCache, cache: PageCache
    ) -> BlockSegmentReader | None:
        entries = self._column_blocks.take(located.panels)
        if entries["rows"].sum() > limit or self._histogram_pages(located.columns):
            return None
        first_time, last_time = int(entries["first_time"].min()), int(entries["last_time"].max())
        decode, key = partial(self._decode_columns, located, pages), (self._cache_key, located.columns.tobytes())
        return BlockSegmentReader(located.members, first_time, last_time, decode, cache, key)

    def _decode_columns(self, located: Locations, cache: PageCache) -> DecodedColumns:
        page_indexes = self._page_firsts.searchsorted(located.columns.astype(np.uint32), side="right") - 1
        entries = self._column_blocks.take(located.panels), self.pages.take(page_indexes)
        return DecodedColumns.of(DecodedPages(self._cache_key, self._page, cache), *entries, located.columns)

    def _histogram_pages(self, columns: NDArray[np.intp]) -> dict[int, tuple[int, int]]:
        """Return the offset and size of the page of native histograms for the columns that have one, by their index."""
        if not len(self._histograms):
            return {}
        entry_indexes = np.searchsorted(self._histograms["column"], columns)
        entry_indexes[entry_indexes == len(self._histograms)] = 0
        indexes = np.flatnonzero(self._histograms["column"][entry_indexes] == columns)
        return dict(
            zip(indexes.tolist(), self._histograms[entry_indexes[indexes]][["offset", "size"]].tolist(), strict=True)
        )

    def last_buffered(self, refs: Refs) -> None:  # noqa: ARG002 - the interface of a head
        return None

    def buffered_slices(self, refs: Refs, series_ids: NDArray[np.intp], start: int, end: int) -> list[SeriesSlice]:  # noqa: ARG002 - the interface of a head
        return []

    def has_buffered(self, refs: Refs, start: int) -> bool:  # noqa: ARG002 - the interface of a head
        return False

    def buffered(self, refs: Refs, start: int, end: int) -> None:  # noqa: ARG002 - the interface of a head
        return None

    def pieces(self, refs: Refs, start: int, end: int) -> Iterator[Piece]:
        if not len(refs):
            return
        locations = self._locations(refs)
        order = np.argsort(locations.columns)
        members, column_block_of, columns = (part[order] for part in locations)
        edges = np.flatnonzero(np.append(True, column_block_of[1:] != column_block_of[:-1]))
        numbers = column_block_of[edges]
        entries = self._column_blocks[numbers].tolist()
        begins = edges.tolist()
        for number, entry, begin, stop in zip(
            numbers.tolist(), entries, begins, [*begins[1:], len(columns)], strict=True
        ):
            if entry[_FIRST_TIME] > end or entry[_LAST_TIME] < start:
                continue
            times = self._times(number, entry)
            first, last = 0, len(times)
            if entry[_FIRST_TIME] < start or entry[_LAST_TIME] > end:
                first, last = int(times.searchsorted(start)), int(times.searchsorted(end, side="right"))
            if first < last:
                span = slice(begin, stop)
                piece = BlockPiece(members[span], times[first:last], self, entry[_ROWS], columns[span], first)
                yield masked(piece, refs, self.deletions)

    def _times(self, number: int, entry: tuple[int, ...]) -> Times:
        """Return the timestamps shared by the series of a column block, or an empty array if they are corrupt.

        ``number`` is the column block's index, and ``entry`` its directory entry.
        """
        times = self._times_cache.get(number)
        if times is None:
            page = self._page(entry[_OFFSET], entry[_SIZE])
            times = np.zeros(0, np.int64) if page is None else pages.decode_times(page, entry[_ROWS])
            if len(self._times_cache) >= MAX_TIMES:
                self._times_cache = {}
            self._times_cache[number] = times
        return times

    def read(self, rows: int, columns: NDArray[np.intp], first: int, last: int) -> tuple[Values, Histograms]:
        """Read series (``columns``) of a column block, from timestamp index ``first`` up to but excluding ``last``.

        Corrupt samples read as absent.
        """
        # The loop below needs ascending columns, which is the usual case: each page is then decoded once.
        if len(columns) > 1 and (columns[1:] < columns[:-1]).any():
            order = np.argsort(columns)
            values, histograms = self.read(rows, columns[order], first, last)
            inverse_order = np.argsort(order)
            return values[inverse_order], {int(order[row]): by_time for row, by_time in histograms.items()}
        page_indexes = self._page_firsts.searchsorted(columns, side="right") - 1
        begins = [0, *(np.flatnonzero(page_indexes[1:] != page_indexes[:-1]) + 1).tolist()]
        values = np.empty((len(columns), last - first))
        for begin, end in zip(begins, [*begins[1:], len(columns)], strict=True):
            offset, size, first_column, count, *_ = self.pages[page_indexes[begin]].item()
            page = self._page(offset, size)
            if page is None:
                values[begin:end] = ABSENT
                continue
            page_values = pages.decode_values(page, count, rows)
            low, high = int(columns[begin]) - first_column, int(columns[end - 1]) - first_column + 1
            if high - low == end - begin:
                values[begin:end] = page_values[low:high, first:last]
            else:
                values[begin:end] = page_values[columns[begin:end] - first_column, first:last]
        if not len(self._histograms):
            return values, {}
        return values, dict(self._read_histograms(columns, first, last))

    def _read_histograms(
        self, columns: NDArray[np.intp], first: int, last: int
    ) -> Iterator[tuple[int, HistogramColumns]]:
        for row, (offset, size) in self._histogram_pages(columns).items():
            page = self._page(offset, size)
            in_window = []
            for time_indexes, table in pages.decode_histogram_tables(page) if page is not None else ():
                rows = slice(*time_indexes.searchsorted((first, last)))
                if rows.start < rows.stop:
                    in_window.append(HistogramColumns(time_indexes[rows] - first, packed_rows(table.take(rows))))
            if in_window:
                yield row, HistogramColumns.joined(in_window)

    def _page(self, offset: int, size: int) -> memoryview | None:
        """Read a page of the samples file and verify its checksum.

        Return None if it is corrupt, which is reported once.
        """
        data = self._samples[offset : offset + size]
        if len(data) == size and crc32(data[4:]) == int.from_bytes(data[:4], "little"):
            return data[4:]
        with self._lock:
            is_new = offset not in self._reported
            self._reported.add(offset)
        if is_new:
            self._report(Corruption(str(self.directory / "samples"), offset, size, "its checksum is wrong"))
        return None

    # deletion

    def delete(self, refs: Refs, start: int, end: int) -> None:
        """Add and persist a tombstone that deletes the samples of the series ``refs`` from ``start`` to ``end``."""
        deletions = [*self.deletions, Tombstone(refs, start, end)]
        write_tombstones(self.directory / TOMBSTONES, deletions)
        self.deletions = deletions


def write_tombstones(path: Path, deletions: Sequence[Tombstone]) -> None:
    entries = [
        (len(tombstone.refs), pack_numbers(tombstone.refs), tombstone.start, tombstone.end) for tombstone in deletions
    ]
    body = msgspec.msgpack.encode((VERSION, entries))
    write_atomic(path, crc32(body).to_bytes(4, "little") + body)


def read_tombstones(path: Path) -> list[Tombstone]:
    """Read a block's tombstones.

    Raises:
        CorruptionError: the file is corrupt. Skipping it would bring deleted samples back.

    """
    if not path.exists():
        return []
    data = path.read_bytes()
    if crc32(data[4:]) != int.from_bytes(data[:4], "little"):
        raise CorruptionError(f"{path}: its checksum is wrong")
    version, entries = msgspec.msgpack.decode(data[4:])
    if version != VERSION:
        raise CorruptionError(f"{path} has version {version} of the format; this program reads {VERSION}")
    return [Tombstone(unpack_numbers(refs, count, np.int32), start, end) for count, refs, start, end in entries]
