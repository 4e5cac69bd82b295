"""The block writer: merges a time range of heads or blocks into a new block."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO, Final

import numpy as np
from isal.isal_zlib import crc32
from numpy.typing import NDArray

from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._systems.prometheus.model.arrays import sorted_unique
from sextant._systems.prometheus.model.samples import is_absent
from sextant._systems.prometheus.tsdb.core.merge import MergedGroup, MergedSeriesSet
from sextant._systems.prometheus.tsdb.core.options import DAY
from sextant._systems.prometheus.tsdb.core.series_set import Source, Values
from sextant._systems.prometheus.tsdb.core.shapes import Ids
from sextant._systems.prometheus.tsdb.disk.meta import BlockMeta, Compaction, Stats, encode_meta
from sextant._systems.prometheus.tsdb.disk.pages import (
    PAGE_VALUES,
    PROVISIONAL_LEVEL,
    PROVISIONAL_PAGE_VALUES,
    encode_histograms,
    encode_times,
    encode_values,
)
from sextant._systems.prometheus.tsdb.disk.sections import HEAD, create_file, sync_file, write_sections

SAMPLES_MAGIC: Final = b"sxtmsmpl"
SERIES_MAGIC: Final = b"sxtmseri"
VERSION: Final = 1
UNFINISHED: Final = ".tmp"
"""The suffix of block directories that are still being written."""

PANEL: Final = np.dtype(
    [
        ("first_time", "<i8"),
        ("last_time", "<i8"),
        ("first_column", "<u4"),
        ("columns", "<u4"),
        ("rows", "<u4"),
        ("size", "<u4"),
        ("offset", "<u8"),
    ]
)
"""The directory entry of a column block (a *panel* in the file format): series stored with shared timestamps.

``offset`` and ``size`` locate its page of timestamps.
"""
PAGE: Final = np.dtype(
    [
        ("offset", "<u8"),
        ("size", "<u4"),
        ("first_column", "<u4"),
        ("columns", "<u4"),
        ("samples", "<u4"),
        ("least", "<f8"),
        ("most", "<f8"),
    ]
)
"""A page's directory entry: adjacent series of one column block, with their minimum and maximum value."""
HISTOGRAMS: Final = np.dtype([("offset", "<u8"), ("size", "<u4"), ("column", "<u4")])
"""The directory entry for the native histograms of one series."""


@dataclass
class _SamplesFile:
    """The samples file being written, and its directory entries."""

    file: BinaryIO
    level: int
    column_blocks: list[tuple[int, ...]] = field(default_factory=list)
    pages: list[tuple[float, ...]] = field(default_factory=list)
    histograms: list[tuple[int, ...]] = field(default_factory=list)
    columns: list[NDArray[np.intp]] = field(default_factory=list)
    column_count: int = 0
    sample_count: int = 0
    histogram_count: int = 0

    def add(self, group: MergedGroup) -> None:
        """Write series that share their timestamps as one column block."""
        first_column = self.column_count
        times = group.times
        offset, size = self._write_page(encode_times(times, self.level))
        entry = (int(times[0]), int(times[-1]), first_column, len(group.numbers), len(times), size, offset)
        page_values = PROVISIONAL_PAGE_VALUES if self.level == PROVISIONAL_LEVEL else PAGE_VALUES
        series_per_page = max(1, page_values // len(times))
        for first_row in range(0, len(group.numbers), series_per_page):
            values = group.values[first_row : first_row + series_per_page]
            offset, size = self._write_page(encode_values(values, self.level))
            count, minimum, maximum = _summary(values)
            self.pages.append((offset, size, first_column + first_row, len(values), count, minimum, maximum))
            self.sample_count += count
        for row, histograms in sorted(group.histograms.items()):
            offset, size = self._write_page(encode_histograms(histograms, self.level))
            self.histograms.append((offset, size, first_column + row))
            self.sample_count += len(histograms)
            self.histogram_count += len(histograms)
        self.column_blocks.append(entry)
        self.columns.append(group.numbers)
        self.column_count += len(group.numbers)

    def _write_page(self, data: bytes) -> tuple[int, int]:
        offset = self.file.tell()
        self.file.write(crc32(data).to_bytes(4, "little") + data)
        return offset, len(data) + 4


def _summary(values: Values) -> tuple[int, float, float]:
    """Return the number of samples, and the minimum and maximum of those that are not NaN."""
    count, is_nan = values.size, np.isnan(values)
    if np.count_nonzero(is_nan):
        count -= int(np.count_nonzero(is_absent(values)))
        values = values[~is_nan]
    return (count, float(values.min()), float(values.max())) if values.size else (count, np.nan, np.nan)


def write_block(
    directory: Path,
    sources: Sequence[Source],
    start: int,
    end: int,
    compaction: Compaction,
    go_on: Callable[[], None] = lambda: None,
    level: int | None = None,
) -> BlockMeta | None:
    """Write the samples of ``sources`` (newest first) in [``start``, ``end``) as the block ``directory``.

    If there are no samples, write nothing and return None. ``go_on`` is called regularly and may raise to abort. The
    block appears atomically, even after a crash. ``level`` overrides the compression level.
    """
    if level is None:
        # A flushed head is compressed quickly, as it will be rewritten; a compacted block is compressed well.
        level = 4 if compaction.level == 0 else 8
    unfinished = directory.with_name(f"{directory.name}{UNFINISHED}")
    make_dir(unfinished)
    try:
        meta = _write_files(
            unfinished, directory.name, MergedSeriesSet(sources), range(start, end, DAY), compaction, go_on, level
        )
        if meta is not None:
            fsync_dir(unfinished)
            unfinished.replace(directory)
            fsync_dir(directory.parent)
    finally:
        if unfinished.exists():
            remove_block(unfinished)
    return meta


def remove_block(directory: Path) -> None:
    """Delete a block's directory, renaming it first so that a partly deleted block is never loaded."""
    if not directory.name.endswith(UNFINISHED):
        directory = directory.rename(directory.with_name(directory.name + UNFINISHED))
    for path in directory.iterdir():
        path.unlink()
    directory.rmdir()


def _write_files(
    directory: Path,
    ulid: str,
    merged: MergedSeriesSet,
    days: range,
    compaction: Compaction,
    check_stopping: Callable[[], None],
    level: int,
) -> BlockMeta | None:
    with create_file(directory / "samples") as file:
        file.write(HEAD.pack(SAMPLES_MAGIC, VERSION, 0))
        samples = _SamplesFile(file, level)
        for day_start in days:
            for group in merged.read(day_start, min(day_start + days.step, days.stop) - 1):
                check_stopping()
                samples.add(group)
        sync_file(file)
    if not samples.column_blocks:
        return None
    sections, facts = _build_index(merged, samples)
    write_sections(directory / "series", SERIES_MAGIC, VERSION, sections, facts)
    first_time = min(entry[0] for entry in samples.column_blocks)
    last_time = max(entry[1] for entry in samples.column_blocks)
    stats = Stats(samples.sample_count, facts["series"], len(samples.pages), samples.histogram_count)
    meta = BlockMeta(ulid, first_time, last_time + 1, stats, compaction)
    with create_file(directory / "meta.json") as file:
        file.write(encode_meta(meta))
        sync_file(file)
    return meta


def _build_index(merged: MergedSeriesSet, samples: _SamplesFile) -> tuple[dict[str, bytes], dict[str, Any]]:
    """Build the series index of a block from the ``merged`` series and the samples file written for them.

    Return the index file's sections by name, and its metadata. Series are numbered in the order of their samples in the
    file.
    """
    columns = np.concatenate(samples.columns)
    series_ids, first_columns = np.unique(columns, return_index=True)
    series_ids = series_ids[np.argsort(first_columns)]
    ref_of = np.zeros(merged.count, np.uint32)
    ref_of[series_ids] = np.arange(len(series_ids), dtype=np.uint32)
    refs = ref_of[columns]
    hashes = _used_symbols(merged, series_ids)
    values: list[bytes] = []
    members: list[bytes] = []
    shape_entries = []
    for names, parts in _label_tables(merged, series_ids, hashes).items():
        shape_refs = np.concatenate([part for part, _ in parts])
        order = np.argsort(shape_refs)
        values.append(np.concatenate([rows for _, rows in parts])[order].astype("<u4", copy=False).tobytes())
        members.append(shape_refs[order].astype("<u4").tobytes())
        shape_entries.append((names, len(shape_refs)))
    texts = _symbol_texts(merged, hashes)
    ends = np.cumsum(np.fromiter(map(len, texts), np.uint64, len(texts)))
    sections = {
        "hashes": hashes.astype("<u8").tobytes(),
        "text_ends": ends.astype("<u8").tobytes(),
        "texts": b"".join(texts),
        "values": b"".join(values),
        "members": b"".join(members),
        "column_ends": np.cumsum(np.bincount(refs, minlength=len(series_ids))).astype("<u4").tobytes(),
        "columns": np.argsort(refs, kind="stable").astype("<u4").tobytes(),
        "panels": np.array(samples.column_blocks, PANEL).tobytes(),
        "pages": np.array(samples.pages, PAGE).tobytes(),
        "histograms": np.array(samples.histograms, HISTOGRAMS).tobytes(),
    }
    return sections, {"series": len(series_ids), "shapes": shape_entries}


def _used_symbols(merged: MergedSeriesSet, series_ids: NDArray[np.intp]) -> NDArray[np.uint64]:
    """Return the sorted hashes of the series' label names and values, which make up the block's symbol table."""
    used = []
    for source, _, refs in merged.origins(series_ids):
        hashes = source.symbols.hashes()
        is_used = np.zeros(len(hashes), np.bool_)
        for names, _, rows in source.rows(refs):
            is_used[list(names)] = is_used[rows] = True
        used.append(hashes[is_used])
    return sorted_unique(used)


def _label_tables(
    merged: MergedSeriesSet, series_ids: NDArray[np.intp], hashes: NDArray[np.uint64]
) -> dict[tuple[int, ...], list[tuple[NDArray[np.intp], Ids]]]:
    """Group the series by label names, as indexes into ``series_ids`` and rows of label values for each source.

    Names and values are symbol IDs of the block, that is, indexes into ``hashes``.
    """
    tables: dict[tuple[int, ...], list[tuple[NDArray[np.intp], Ids]]] = {}
    for source, indexes, refs in merged.origins(series_ids):
        block_ids = hashes.searchsorted(source.symbols.hashes()).astype(np.uint32)
        for names, members, rows in source.rows(refs):
            tables.setdefault(tuple(map(block_ids.item, names)), []).append((indexes[members], block_ids[rows]))
    return tables


def _symbol_texts(merged: MergedSeriesSet, hashes: NDArray[np.uint64]) -> list[bytes]:
    """Look up the label names and values that have these sorted hashes in the sources' symbol tables."""
    texts = [b""] * len(hashes)
    is_missing = np.ones(len(hashes), np.bool_)
    for source in merged.sources:
        source_hashes = source.symbols.hashes()[: len(source.symbols)]
        block_ids = np.searchsorted(hashes, source_hashes)
        block_ids[block_ids == len(hashes)] = 0
        source_ids = np.flatnonzero((hashes[block_ids] == source_hashes) & is_missing[block_ids])
        is_missing[block_ids[source_ids]] = False
        text = source.symbols.text
        for source_id, block_id in zip(source_ids.tolist(), block_ids[source_ids].tolist(), strict=True):
            texts[block_id] = text(source_id).encode("utf-8", "surrogatepass")
    return texts
