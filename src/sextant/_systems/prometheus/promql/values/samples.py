"""Selected samples, arranged as matrices for window evaluation: by shared timestamps, or else by length."""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.arrays import counts_without
from sextant._systems.prometheus.model.histogram_cells import (
    HistogramCells,
    HistogramRows,
    MixedCells,
    cells_of,
    with_floats,
)
from sextant._systems.prometheus.model.samples import STALE, RaggedGroup, SeriesGroup, is_absent, is_stale
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Frame, Ints, drops_of
from sextant._systems.prometheus.promql.values.histogram_cells import as_columns
from sextant._systems.prometheus.promql.values.sparse import SparseFrame

_FREE_PADDING: Final = 4096
"""The number of padding cells that cost less than evaluating one more block."""
_HISTOGRAMS_AT_ONCE: Final = 512
"""About how many histogram objects share a table, which has a column for each bucket of any of them."""
_FEW_ROWS: Final = 6
"""Up to this many series are searched one by one."""
NEVER: Final = np.iinfo(np.int64).max
"""The padding timestamp after the last sample of a row."""


@dataclass(frozen=True, slots=True)
class Block:
    """Float series as a left-aligned matrix: column n holds the n-th sample of each series.

    ``times`` has one row if all series share their timestamps. Otherwise it has a row per series, and ``counts`` gives
    each series' number of samples.
    """

    labels: list[Labels]
    times: Ints
    values: Floats
    counts: Ints | None = None
    drops_name: Bools | None = None
    table: HistogramRows | None = None
    """If given, the series have native histograms, and each value is a row number of this table or a stale marker.

    The table is ``MixedCells`` if the series also have floats.
    """

    @property
    def is_shared(self) -> bool:
        return self.counts is None

    @property
    def is_sample(self) -> Bools:
        """A mask of the cells of ``values`` that are not padding."""
        return np.broadcast_to(self.times != NEVER, self.values.shape)

    @property
    def is_histogram(self) -> Bools:
        """A mask of the cells of ``values`` that refer to ``table``."""
        return self.is_sample & ~np.isnan(self.values)

    @property
    def table_starts(self) -> Ints:
        """The row in ``table`` of the first histogram of each series that has one."""
        firsts = np.where(self.is_histogram, self.values, np.inf).min(axis=1)
        return np.asarray(firsts[np.isfinite(firsts)], np.int64)

    def flattened(self, wanted: Bools) -> tuple[Ints, Ints, Floats]:
        """Return how many ``wanted`` cells each series has, and their timestamps and values, series by series."""
        return wanted.sum(axis=1), np.broadcast_to(self.times, wanted.shape)[wanted], self.values[wanted]

    def positions(self, moments: Ints) -> Ints:
        """Count the samples at or before each ascending timestamp. The result has one row if timestamps are shared."""
        if self.counts is None:
            return np.asarray(self.times[0].searchsorted(moments, side="right"))[np.newaxis, :]
        if len(self.times) <= _FEW_ROWS:
            return np.array([row.searchsorted(moments, side="right") for row in self.times])
        if len(moments) == 1:
            return np.asarray(np.add.reduce(self.times <= moments[0], axis=1, dtype=np.int64, keepdims=True))
        # Count the samples by the first timestamp that is not before them. Padding is after the last.
        height, width = len(self.labels), len(moments) + 1
        places = moments.searchsorted(self.times)
        places += np.arange(0, height * width, width)[:, np.newaxis]
        counts = np.bincount(places.reshape(-1), minlength=height * width).reshape(height, width)
        return counts[:, :-1].cumsum(axis=1)


def rows_of(block: Block, rows: Ints) -> Block:
    """Return a copy of a sample matrix with only the series at the indexes ``rows``."""
    return Block(
        [block.labels[row] for row in rows.tolist()],
        block.times if block.is_shared else block.times[rows],
        block.values[rows],
        None if block.counts is None else block.counts[rows],
        None if block.drops_name is None else block.drops_name[rows],
        block.table,
    )


def part_of(block: Block, rows: slice) -> Block:
    """Return a slice of consecutive series of a sample matrix, without copying the samples."""
    return Block(
        block.labels[rows],
        block.times if block.is_shared else block.times[rows],
        block.values[rows],
        None if block.counts is None else block.counts[rows],
        None if block.drops_name is None else block.drops_name[rows],
        block.table,
    )


def with_own_table(block: Block) -> Block:
    """Return a block of histograms with a table that has no other histograms. A block of floats stays as it is."""
    if block.table is None:
        return block
    is_histogram = block.is_histogram
    rows = block.values[is_histogram].astype(np.intp)
    if len(rows) == len(block.table):
        return block
    values = block.values.copy()
    values[is_histogram] = np.arange(len(rows))
    table = cells_of(block.table)[rows].compacted()
    if isinstance(block.table, MixedCells):
        table = with_floats(table, block.table.floats[rows])
    return replace(block, values=values, table=table)


def as_floats(block: Block) -> tuple[Block, Bools]:
    """Return a block of mixed samples, without stale markers, as one of floats. A mask tells which really are."""
    assert isinstance(block.table, MixedCells)
    rows = block.values.astype(np.intp)
    return replace(block, values=block.table.floats[rows], table=None), (block.table.index[rows] < 0) & block.is_sample


def filtered_blocks(block: Block, is_kept: Bools) -> list[Block]:
    """Repack some samples of a block of floats."""
    return _by_length(block.labels, *block.flattened(is_kept), block.drops_name)


@dataclass(slots=True)
class MixedSeries:
    """A series that a storage gave sample by sample, with ``Histogram`` objects or start timestamps."""

    labels: Labels
    times: list[int]
    values: list[float | Histogram]
    start_times: list[int] = field(default_factory=list)
    """The start timestamp of each sample, or an empty list if they are unknown."""
    drops_name: bool = False


def series_of(block: Block) -> list[MixedSeries]:
    """Split a sample matrix into individual series, for per-sample evaluation."""
    block = with_own_table(block)
    histograms: list[float | Histogram] = [] if block.table is None else list(block.table.histograms())
    if isinstance(block.table, MixedCells):
        histograms = [found or value for found, value in zip(histograms, block.table.floats.tolist(), strict=True)]
    shared = block.times[0].tolist() if block.is_shared else None
    found: list[MixedSeries] = []
    for row, labels in enumerate(block.labels):
        count = block.values.shape[1] if block.counts is None else int(block.counts[row])
        times = block.times[row, :count].tolist() if shared is None else shared
        values = block.values[row, :count].tolist()
        if histograms:
            values = [value if math.isnan(value) else histograms[int(value)] for value in values]
        drops_name = bool(block.drops_name[row]) if block.drops_name is not None else False
        found.append(MixedSeries(labels, times, values, drops_name=drops_name))
    return found


def histogram_blocks(all_series: Sequence[MixedSeries]) -> tuple[list[Block], list[MixedSeries]]:
    """Pack the series that have only histograms, and no start timestamps, into blocks. Also return the others."""
    natives: list[MixedSeries] = []
    others: list[MixedSeries] = []
    for series in all_series:
        is_native = not any(series.start_times) and all(isinstance(value, Histogram) for value in series.values)
        (natives if is_native else others).append(series)
    return packed(natives), others


def packed(all_series: Sequence[MixedSeries]) -> list[Block]:
    """Pack series into blocks, without their start timestamps. The order depends only on the series' lengths."""
    batches: dict[int, list[MixedSeries]] = {}
    count = 0
    for series in all_series:
        batches.setdefault(count // _HISTOGRAMS_AT_ONCE, []).append(series)
        count += len(series.times)
    return [block for batch in batches.values() for block in _packed_batch(batch)]


def _packed_batch(batch: list[MixedSeries]) -> list[Block]:
    samples = [value for series in batch for value in series.values]
    cells = HistogramCells.of([value if isinstance(value, Histogram) else None for value in samples])
    values = np.array([0.0 if isinstance(value, Histogram) else value for value in samples], np.float64)
    table = None
    if cells.tables:
        is_sample = ~is_stale(values)
        table = with_floats(cells[is_sample], values[is_sample])
        values = np.where(is_sample, is_sample.cumsum() - 1.0, STALE)
    counts = np.array([len(series.times) for series in batch])
    times = np.concatenate([series.times for series in batch])
    drops = np.array([series.drops_name for series in batch])
    blocks = _by_length([series.labels for series in batch], counts, times, values, drops)
    return [replace(block, table=table) for block in blocks]


@dataclass(slots=True)
class Samples:
    """The samples that a selector matched."""

    blocks: list[Block]
    mixed: list[MixedSeries]
    count: int

    def as_blocks(self) -> list[Block]:
        """Return all series as blocks, without their start timestamps."""
        return self.blocks + packed(self.mixed) if self.mixed else self.blocks

    @property
    def series_count(self) -> int:
        return sum(len(block.labels) for block in self.blocks) + len(self.mixed)


def read(groups: Iterable[SeriesGroup | RaggedGroup], *, keeps_stale: bool, uses_start_times: bool = False) -> Samples:
    """Load the series that a storage returned into sample matrices, dropping stale markers unless ``keeps_stale``.

    With ``uses_start_times``, the samples' start timestamps are kept.
    """
    blocks: list[Block] = []
    loose: list[RaggedGroup] = []
    mixed: list[MixedSeries] = []
    for group in groups:
        if isinstance(group, RaggedGroup):
            if group.table is None:
                loose.append(group)
            else:
                blocks += _blocks_of([group], keeps_stale=keeps_stale)
        elif len(group.times):
            slow = set(group.histograms)
            if uses_start_times and group.start_times is not None:
                slow.update(np.flatnonzero(group.start_times.any(axis=1)).tolist())
            mixed += [_mixed(group, row, keeps_stale=keeps_stale, starts=uses_start_times) for row in sorted(slow)]
            _sort_floats(group, slow, blocks, loose, keeps_stale=keeps_stale)
    blocks += _blocks_of(loose, keeps_stale=keeps_stale)
    count = sum(block.values.size if block.counts is None else int(block.counts.sum()) for block in blocks)
    count += sum(len(series.times) for series in mixed)
    return Samples(blocks, [series for series in mixed if series.times], count)


def _sort_floats(
    group: SeriesGroup, slow: set[int], blocks: list[Block], loose: list[RaggedGroup], *, keeps_stale: bool
) -> None:
    """Add a group's gapless series to ``blocks`` as one matrix, and those with gaps to ``loose``.

    The series at the indexes ``slow`` are left out.
    """
    values, times = group.values, group.times[np.newaxis, :]
    is_missing = np.isnan(values)
    if not slow and not np.count_nonzero(is_missing) and (len(values) > 1 or values.size > 64):
        blocks.append(Block(list(group.labels), times, values))
        return
    is_missing = is_absent(values) if keeps_stale else is_absent(values) | is_stale(values)
    is_missing[list(slow)] = True
    counts = values.shape[1] - np.count_nonzero(is_missing, axis=1)
    full = (counts == values.shape[1]).nonzero()[0]
    if len(full) > 1:
        blocks.append(Block([group.labels[row] for row in full.tolist()], times, values[full]))
        counts[full] = 0
    rest = counts.nonzero()[0]
    if len(rest):
        is_present = ~is_missing[rest]
        labels = [group.labels[row] for row in rest.tolist()]
        own_times = np.broadcast_to(times, is_present.shape)[is_present]
        loose.append(RaggedGroup(labels, counts[rest], own_times, values[rest][is_present]))


def _mixed(group: SeriesGroup, row: int, *, keeps_stale: bool, starts: bool) -> MixedSeries:
    histograms = group.histograms.get(row, {})
    row_values = group.values[row]
    is_missing = is_absent(row_values) if keeps_stale else is_absent(row_values) | is_stale(row_values)
    columns = [column for column in range(len(row_values)) if column in histograms or not is_missing[column]]
    start_times = group.start_times if starts else None
    return MixedSeries(
        group.labels[row],
        group.times[columns].tolist(),
        [histograms.get(column) or float(row_values[column]) for column in columns],
        [] if start_times is None else start_times[row][columns].tolist(),
    )


def _blocks_of(groups: Sequence[RaggedGroup], *, keeps_stale: bool) -> list[Block]:
    """Pack series with individual timestamps into blocks. A group of histograms is given alone."""
    if not groups:
        return []
    labels = list(groups[0].labels) if len(groups) == 1 else [labels for group in groups for labels in group.labels]
    counts, times, values = groups[0].counts, groups[0].times, groups[0].values
    if len(groups) > 1:
        counts = np.concatenate([group.counts for group in groups])
        times = np.concatenate([group.times for group in groups])
        values = np.concatenate([group.values for group in groups])
    if not keeps_stale and np.count_nonzero(is_marker := is_stale(values)):
        counts = counts_without(counts, is_marker)
        times, values = times[~is_marker], values[~is_marker]
    blocks = _by_length(labels, counts, times, values, None)
    return blocks if groups[0].table is None else [replace(block, table=groups[0].table) for block in blocks]


def joined_blocks(blocks: list[Block]) -> list[Block]:
    """Repack the stored float series of many blocks into few."""
    others: list[Block] = []
    groups: list[RaggedGroup] = []
    for block in blocks:
        if len(blocks) == 1 or block.table is not None or block.drops_name is not None:
            others.append(block)
        else:
            groups.append(RaggedGroup(block.labels, *block.flattened(block.is_sample)))
    return _blocks_of(groups, keeps_stale=True) + others


def _by_length(labels: list[Labels], counts: Ints, times: Ints, values: Floats, drops: Bools | None) -> list[Block]:
    """Pack series into blocks of similar length, to limit the padding. Series without samples are left out."""
    if not len(times):
        return []
    if (
        np.count_nonzero(counts) == len(counts)
        and len(counts) * counts.item(counts.argmax()) <= 2 * len(times) + _FREE_PADDING
    ):
        return [padded(labels, counts, times, values, drops)]
    classes = np.frexp(counts)[1]
    of_sample = classes.repeat(counts)
    blocks = []
    for size in np.bincount(classes[counts > 0]).nonzero()[0].tolist():
        rows, is_mine = (classes == size).nonzero()[0], of_sample == size
        chosen = [labels[row] for row in rows.tolist()]
        blocks.append(
            padded(chosen, counts[rows], times[is_mine], values[is_mine], None if drops is None else drops[rows])
        )
    return blocks


def padded(labels: list[Labels], counts: Ints, times: Ints, values: Floats, drops_name: Bools | None) -> Block:
    """Build a block from series whose samples, ``counts`` for each, are given one series after another."""
    shape = (len(labels), counts.item(counts.argmax()))
    if shape[0] * shape[1] == len(times):
        all_times = times.reshape(shape)
        if len(labels) == 1 or not np.count_nonzero(all_times != all_times[0]):
            return Block(labels, all_times[:1], values.reshape(shape), None, drops_name)
        return Block(labels, all_times, values.reshape(shape), counts, drops_name)
    is_sample = np.arange(shape[1]) < counts[:, np.newaxis]
    all_times, all_values = np.full(shape, NEVER, dtype=np.int64), np.zeros(shape)
    all_times[is_sample], all_values[is_sample] = times, values
    return Block(labels, all_times, all_values, counts, drops_name)


def from_frame(frame: Frame | SparseFrame, times: Ints) -> Samples:
    """Convert a subquery result, evaluated at ``times``, to the input samples of a range function.

    Counter reset hints of histograms are cleared, as the steps may have skipped samples.
    """
    blocks: list[Block] = []
    count = 0
    if isinstance(frame, Frame):
        is_full = np.asarray(frame.floats_only().present.all(axis=1))
        if is_full.any():
            full = frame.rows(is_full)
            blocks.append(Block(full.labels, times[np.newaxis, :], full.values, None, drops_of(full)))
            count = full.values.size
        frame = SparseFrame.of(frame.rows(~is_full))
    counts, own_times, values = frame.sample_counts, times[frame.columns], frame.values
    if frame.histograms is not None and len(counts):
        histograms = _with_open_hints(as_columns(frame.histograms))
        has_histograms = np.logical_or.reduceat(histograms.index >= 0, counts.cumsum() - counts)
        in_table = has_histograms.repeat(counts)
        table = with_floats(histograms[in_table].compacted(), values[in_table])
        rows = np.arange(len(table), dtype=np.float64)
        natives = _by_length(frame.labels, counts * has_histograms, own_times[in_table], rows, frame.drops_name)
        blocks += [replace(block, table=table) for block in natives]
        counts, own_times, values = counts * ~has_histograms, own_times[~in_table], values[~in_table]
    blocks += _by_length(frame.labels, counts, own_times, values, frame.drops_name)
    return Samples(blocks, [], count + len(frame.values))


def _with_open_hints(cells: HistogramCells) -> HistogramCells:
    gauge, unknown = CounterResetHint.GAUGE.value, CounterResetHint.UNKNOWN.value
    tables = (
        table.holding(table.numbers, np.where(table.hints == gauge, table.hints, unknown)) for table in cells.tables
    )
    return HistogramCells(cells.index, tuple(tables))
