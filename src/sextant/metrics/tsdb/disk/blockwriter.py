"""The block writer: merges a time range of heads or blocks into a new block."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO, Final

import numpy as np
from isal.isal_zlib import crc32
from numpy.typing import NDArray

from sextant.foundation.files import fsync_dir, make_dir
from sextant.metrics.model.samples import is_absent
from sextant.metrics.tsdb.core.merge import MergedGroup, MergedSeriesSet
from sextant.metrics.tsdb.core.options import DAY
from sextant.metrics.tsdb.core.series_set import Source
from sextant.metrics.tsdb.disk.meta import BlockMeta, Compaction, Stats, encode_meta
from sextant.metrics.tsdb.disk.pages import PAGE_VALUES, encode_histograms, encode_times, encode_values
from sextant.metrics.tsdb.disk.sections import HEAD, create_file, sync_file, write_sections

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
"""The directory entry of a column block: series stored with shared timestamps.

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
class _Samples:
    """The samples file being written, and its directory entries."""

    file: BinaryIO
    level: int
    panels: list[tuple[int, ...]] = field(default_factory=list)
    pages: list[tuple[float, ...]] = field(default_factory=list)
    histograms: list[tuple[int, ...]] = field(default_factory=list)
    columns: list[NDArray[np.intp]] = field(default_factory=list)
    column_count: int = 0
    sample_count: int = 0
    histogram_count: int = 0

    def add(self, joined: MergedGroup) -> None:
        """Write series that share their timestamps as one column block."""
        first = self.column_count
        times = joined.times
        offset, size = self._put(encode_times(times, self.level))
        panel = (int(times[0]), int(times[-1]), first, len(joined.numbers), len(times), size, offset)
        step = max(1, PAGE_VALUES // len(times))
        for at in range(0, len(joined.numbers), step):
            values = joined.values[at : at + step]
            present = values[~is_absent(values)]
            offset, size = self._put(encode_values(values, self.level))
            finite = present[~np.isnan(present)]
            least, maximum = (float(finite.min()), float(finite.max())) if len(finite) else (np.nan, np.nan)
            self.pages.append((offset, size, first + at, len(values), len(present), least, maximum))
            self.sample_count += len(present)
        for place, found in sorted(joined.histograms.items()):
            offset, size = self._put(encode_histograms(found, self.level))
            self.histograms.append((offset, size, first + place))
            self.sample_count += len(found)
            self.histogram_count += len(found)
        self.panels.append(panel)
        self.columns.append(joined.numbers)
        self.column_count += len(joined.numbers)

    def _put(self, data: bytes) -> tuple[int, int]:
        offset = self.file.tell()
        self.file.write(crc32(data).to_bytes(4, "little") + data)
        return offset, len(data) + 4


def write_block(
    directory: Path,
    sources: Sequence[Source],
    start: int,
    end: int,
    compaction: Compaction,
    go_on: Callable[[], None] = lambda: None,
) -> BlockMeta | None:
    """Write the samples of ``sources`` (newest first) in [``start``, ``end``) as the block ``directory``.

    If there are no samples, write nothing and return None. ``go_on`` is called regularly and may raise to abort. The
    block appears atomically, even after a crash.
    """
    unfinished = directory.with_name(f"{directory.name}{UNFINISHED}")
    make_dir(unfinished)
    try:
        meta = _write_files(
            unfinished, directory.name, MergedSeriesSet(sources), range(start, end, DAY), compaction, go_on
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
    directory: Path, ulid: str, found: MergedSeriesSet, days: range, compaction: Compaction, go_on: Callable[[], None]
) -> BlockMeta | None:
    # quickly when it comes from memory, thoroughly when it stays
    level = 4 if compaction.level == 0 else 8
    with create_file(directory / "samples") as file:
        file.write(HEAD.pack(SAMPLES_MAGIC, VERSION, 0))
        samples = _Samples(file, level)
        for first in days:
            for joined in found.read(first, min(first + days.step, days.stop) - 1):
                go_on()
                samples.add(joined)
        sync_file(file)
    if not samples.panels:
        return None
    sections, facts = _series(found, samples)
    write_sections(directory / "series", SERIES_MAGIC, VERSION, sections, facts)
    first_time = min(panel[0] for panel in samples.panels)
    last_time = max(panel[1] for panel in samples.panels)
    stats = Stats(samples.sample_count, facts["series"], len(samples.pages), samples.histogram_count)
    meta = BlockMeta(ulid, first_time, last_time + 1, stats, compaction)
    with create_file(directory / "meta.json") as file:
        file.write(encode_meta(meta))
        sync_file(file)
    return meta


def _series(found: MergedSeriesSet, samples: _Samples) -> tuple[dict[str, bytes], dict[str, Any]]:
    """Build the series index of a block from the merged series ``found`` and the samples file written for them.

    Return the index file's sections by name, and its metadata. Series are numbered in the order of their samples in the
    file.
    """
    columns = np.concatenate(samples.columns)
    numbers, first = np.unique(columns, return_index=True)
    numbers = numbers[np.argsort(first)]
    ref_of = np.zeros(found.count, np.uint32)
    ref_of[numbers] = np.arange(len(numbers), dtype=np.uint32)
    refs = ref_of[columns]
    tables = list(_tables(found, numbers))
    hashes = np.unique(np.concatenate([part for names, _, rows in tables for part in (names, rows.reshape(-1))]))
    shapes: dict[bytes, list[tuple[NDArray[np.intp], NDArray[np.uint64]]]] = {}
    for names, places, rows in tables:
        shapes.setdefault(names.tobytes(), []).append((places, rows))
    values: list[bytes] = []
    members: list[bytes] = []
    forms = []
    for names_hashes, parts in shapes.items():
        places = np.concatenate([part for part, _ in parts])
        rows = np.concatenate([part for _, part in parts])
        order = np.argsort(places)
        values.append(np.searchsorted(hashes, rows[order]).astype("<u4").tobytes())
        members.append(places[order].astype("<u4").tobytes())
        forms.append((np.searchsorted(hashes, np.frombuffer(names_hashes, np.uint64)).tolist(), len(places)))
    texts = _texts(found, hashes)
    ends = np.cumsum(np.fromiter(map(len, texts), np.uint64, len(texts)))
    sections = {
        "hashes": hashes.astype("<u8").tobytes(),
        "text_ends": ends.astype("<u8").tobytes(),
        "texts": b"".join(texts),
        "values": b"".join(values),
        "members": b"".join(members),
        "column_ends": np.cumsum(np.bincount(refs, minlength=len(numbers))).astype("<u4").tobytes(),
        "columns": np.argsort(refs, kind="stable").astype("<u4").tobytes(),
        "panels": np.array(samples.panels, PANEL).tobytes(),
        "pages": np.array(samples.pages, PAGE).tobytes(),
        "histograms": np.array(samples.histograms, HISTOGRAMS).tobytes(),
    }
    return sections, {"series": len(numbers), "shapes": forms}


def _tables(
    found: MergedSeriesSet, numbers: NDArray[np.intp]
) -> Iterator[tuple[NDArray[np.uint64], NDArray[np.intp], NDArray[np.uint64]]]:
    """Yield the series grouped by label names: the name hashes, the indexes into ``numbers``, and the value hashes."""
    for source, places, refs in found.origins(numbers):
        hashes = source.symbols.hashes()
        for names, members, rows in source.rows(refs):
            yield hashes[list(names)], places[members], hashes[rows]


def _texts(found: MergedSeriesSet, hashes: NDArray[np.uint64]) -> list[bytes]:
    """Look up the label names and values that have these sorted hashes in the sources' symbol tables."""
    texts = [b""] * len(hashes)
    is_missing = np.ones(len(hashes), np.bool_)
    for source in found.sources:
        known = source.symbols.hashes()[: len(source.symbols)]
        at = np.searchsorted(hashes, known)
        at[at == len(hashes)] = 0
        mine = np.flatnonzero((hashes[at] == known) & is_missing[at])
        is_missing[at[mine]] = False
        text = source.symbols.text
        for number, place in zip(mine.tolist(), at[mine].tolist(), strict=True):
            texts[place] = text(number).encode("utf-8", "surrogatepass")
    return texts
