"""Selected samples, arranged as matrices for window evaluation: by shared timestamps, or else by length."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from sextant.metrics.model.samples import SeriesGroup, is_absent, is_stale
from sextant.metrics.promql.values.frames import Bools, Floats, Frame, Ints
from sextant.prometheus.model.histogram import CounterResetHint, Histogram
from sextant.prometheus.model.labels import Labels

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

    @property
    def is_shared(self) -> bool:
        return self.counts is None

    def positions(self, moments: Ints) -> Ints:
        """Count the samples at or before each timestamp. The result has one row if timestamps are shared."""
        if self.counts is None:
            return np.searchsorted(self.times[0], moments, side="right")[np.newaxis, :]
        rows = len(self.labels)
        is_sample = np.arange(self.values.shape[1]) < self.counts[:, np.newaxis]
        flat = self.times[is_sample]
        low = min(int(flat.min()), int(moments.min()))
        width = max(int(flat.max()), int(moments.max())) - low + 1
        offsets = np.arange(rows, dtype=np.int64)[:, np.newaxis] * width
        keys = (self.times - low + offsets)[is_sample]
        found = np.searchsorted(keys, (moments - low)[np.newaxis, :] + offsets, side="right")
        starts = np.concatenate(([0], np.cumsum(self.counts)[:-1]))
        result: Ints = found - starts[:, np.newaxis]
        return result


def rows_of(block: Block, rows: Ints) -> Block:
    """Return a copy of a sample matrix with only the series at the indexes ``rows``."""
    return Block(
        [block.labels[row] for row in rows.tolist()],
        block.times if block.is_shared else block.times[rows],
        block.values[rows],
        None if block.counts is None else block.counts[rows],
        None if block.drops_name is None else block.drops_name[rows],
    )


def part_of(block: Block, rows: slice) -> Block:
    """Return a slice of consecutive series of a sample matrix, without copying the samples."""
    return Block(
        block.labels[rows],
        block.times if block.is_shared else block.times[rows],
        block.values[rows],
        None if block.counts is None else block.counts[rows],
        None if block.drops_name is None else block.drops_name[rows],
    )


@dataclass(slots=True)
class MixedSeries:
    """A series that needs per-sample evaluation, because it has native histograms or start timestamps."""

    labels: Labels
    times: list[int]
    values: list[float | Histogram]
    start_times: list[int] = field(default_factory=list)
    """The start timestamp of each sample, or an empty list if they are unknown."""
    drops_name: bool = False


@dataclass(slots=True)
class Samples:
    """The samples that a selector matched."""

    blocks: list[Block]
    mixed: list[MixedSeries]
    count: int


def read(groups: Iterable[SeriesGroup], *, keeps_stale: bool, uses_start_times: bool = False) -> Samples:
    """Load the series that a storage returned into sample matrices, dropping stale markers unless ``keeps_stale``.

    With ``uses_start_times``, the samples' start timestamps are kept.
    """
    blocks: list[Block] = []
    loose = _Loose()
    mixed: list[MixedSeries] = []
    count = 0
    for group in groups:
        if not len(group.times):
            continue
        count += group.values.size
        slow = set(group.histograms)
        if uses_start_times and group.start_times is not None:
            slow.update(np.flatnonzero(group.start_times.any(axis=1)).tolist())
        mixed += [_mixed(group, row, keeps_stale=keeps_stale, starts=uses_start_times) for row in sorted(slow)]
        rows = np.ones(len(group.labels), dtype=np.bool_)
        rows[list(slow)] = False
        _sort_floats(group, rows, blocks, loose, keeps_stale=keeps_stale)
    return Samples([*blocks, *loose.blocks()], [series for series in mixed if series.times], count)


def _sort_floats(group: SeriesGroup, rows: Bools, blocks: list[Block], loose: "_Loose", *, keeps_stale: bool) -> None:
    """Add a group's gapless float series to ``blocks`` as one matrix with shared timestamps.

    Series with gaps are added to ``loose``, which keeps timestamps per series.
    """
    values = group.values
    is_missing = np.isnan(values)
    if is_missing.any():
        is_missing = is_absent(values) if keeps_stale else is_absent(values) | is_stale(values)
    is_full = ~is_missing.any(axis=1) & rows
    count = int(is_full.sum())
    if count > 1 or (count == 1 and len(group.labels) == 1 and values.shape[1] > 64):
        if count == len(group.labels):
            blocks.append(Block(list(group.labels), group.times[np.newaxis, :], values))
        else:
            chosen = np.flatnonzero(is_full)
            labels = [group.labels[row] for row in chosen.tolist()]
            blocks.append(Block(labels, group.times[np.newaxis, :], values[chosen]))
        rows = rows & ~is_full
    for row in np.flatnonzero(rows).tolist():
        is_present = ~is_missing[row]
        loose.add(group.labels[row], group.times[is_present], values[row][is_present])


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


class _Loose:
    """Collects series with individual timestamps, and packs those of similar length into blocks."""

    def __init__(self) -> None:
        self._by_size: dict[int, list[tuple[Labels, Ints, Floats, bool]]] = {}

    def add(self, labels: Labels, times: Ints, values: Floats, *, drops_name: bool = False) -> None:
        if len(times):
            self._by_size.setdefault(len(times).bit_length(), []).append((labels, times, values, drops_name))

    def blocks(self) -> list[Block]:
        return [_padded(series) for series in self._by_size.values()]


def _padded(series: Sequence[tuple[Labels, Ints, Floats, bool]]) -> Block:
    counts = np.fromiter((len(times) for _, times, _, _ in series), np.int64, len(series))
    shape = (len(series), int(counts.max()))
    is_sample = np.arange(shape[1]) < counts[:, np.newaxis]
    times = np.full(shape, NEVER, dtype=np.int64)
    values = np.zeros(shape)
    times[is_sample] = np.concatenate([times for _, times, _, _ in series])
    values[is_sample] = np.concatenate([values for _, _, values, _ in series])
    drops = np.fromiter((drops for *_, drops in series), np.bool_, len(series))
    return Block([labels for labels, *_ in series], times, values, counts, drops)


def from_frame(frame: Frame, times: Ints) -> Samples:
    """Convert a subquery result, evaluated at ``times``, to the input samples of a range function.

    Counter reset hints of histograms are cleared, as the steps may have skipped samples.
    """
    blocks: list[Block] = []
    loose = _Loose()
    mixed: list[MixedSeries] = []
    has_histogram: Bools = np.asarray(frame.is_histogram.any(axis=1))
    drops = np.zeros(len(frame.labels), dtype=np.bool_) if frame.drops_name is None else frame.drops_name
    is_full = frame.present.all(axis=1) & ~has_histogram
    if is_full.any():
        chosen = np.flatnonzero(is_full)
        labels = [frame.labels[row] for row in chosen.tolist()]
        blocks.append(Block(labels, times[np.newaxis, :], frame.values[chosen], None, drops[chosen]))
    for row in np.flatnonzero(~is_full).tolist():
        columns = np.flatnonzero(frame.present[row])
        if has_histogram[row]:
            mixed.append(_mixed_row(frame, row, columns, times, drops_name=bool(drops[row])))
        else:
            loose.add(frame.labels[row], times[columns], frame.values[row, columns], drops_name=bool(drops[row]))
    return Samples([*blocks, *loose.blocks()], mixed, int(frame.present.sum()))


def _mixed_row(frame: Frame, row: int, columns: Ints, times: Ints, *, drops_name: bool) -> MixedSeries:
    assert frame.histograms is not None
    values: list[float | Histogram] = []
    for column in columns.tolist():
        histogram = frame.histograms[row, column]
        values.append(float(frame.values[row, column]) if histogram is None else _with_open_hint(histogram))
    return MixedSeries(frame.labels[row], times[columns].tolist(), values, drops_name=drops_name)


def _with_open_hint(histogram: Histogram) -> Histogram:
    if histogram.reset_hint in (CounterResetHint.RESET, CounterResetHint.NO_RESET):
        return replace(histogram, reset_hint=CounterResetHint.UNKNOWN)
    return histogram
