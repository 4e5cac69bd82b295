"""Reads the samples of a selection for a query, with little work for each series and each column block.

A narrow selection is read series by series. A few float series from each of many targets are read all at once, as
segments. Other selections go cohort by cohort. Series with histograms or tombstones are selections of their own.

Large cohorts are read as matrices. Small ones, series with their own timestamps, and native histograms are gathered
into ragged groups. The rare rest goes through ``MergedSeriesSet.read``: series with tombstones, or with two samples for
a timestamp.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import Final, Self

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.model.arrays import run_lengths, run_starts
from sextant._systems.prometheus.model.samples import RaggedGroup, SeriesGroup, is_absent, is_stale
from sextant._systems.prometheus.model.storage import ColumnarResult
from sextant._systems.prometheus.tsdb.core.histogram_groups import Fragments, histogram_groups
from sextant._systems.prometheus.tsdb.core.merge import MAX_SAMPLES
from sextant._systems.prometheus.tsdb.core.narrow import read_narrow
from sextant._systems.prometheus.tsdb.core.ragged import Ragged, RaggedBuilder, assemble
from sextant._systems.prometheus.tsdb.core.selection_cache import Cohort, Selection
from sextant._systems.prometheus.tsdb.core.series_set import ColumnReader, Segments, Times, Values

MIN_MATRIX: Final = 2048
"""The number of samples from which a cohort is worth a group of its own."""
MAX_RAGGED: Final = 1 << 20
"""About how many numbers a ragged group has at most."""
SMALL_MATRIX: Final = 1 << 15
"""The most samples that ``SelectedSeries.matrix`` returns."""
_MIN_COHORT: Final = 5
"""Fewer series of one target are read faster one by one than as a matrix."""
_HISTOGRAMS_AT_ONCE: Final = 1 << 14
_NO_SERIES: Final = SeriesGroup((), np.zeros(0, np.int64), np.zeros((0, 0)))


class SelectedSeries(ColumnarResult, Iterator[SeriesGroup]):
    """The result of ``Querier.select``. Nothing is looked up or read until it is iterated."""

    def __init__(self, select: Callable[[], Selection], start: int, end: int) -> None:
        self._select, self._start, self._end = select, start, end
        self._groups: Iterator[SeriesGroup] | None = None
        self._selection: Selection | None = None
        self._narrow: SeriesGroup | RaggedGroup | None = None
        """What ``matrix`` has read, which ``columns`` need not read again."""

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> SeriesGroup:
        if self._groups is None:
            self._groups = _merged_groups(self._select(), self._start, self._end, None)
        return next(self._groups)

    def parts(self) -> Sequence[ColumnarResult]:
        selection = self._selection = self._selection or self._select()
        return list(map(self._of_part, selection.parts))

    def _of_part(self, part: Selection) -> SelectedSeries:
        return SelectedSeries(lambda: part, self._start, self._end)

    def columns(self) -> Iterator[SeriesGroup | RaggedGroup]:
        if self._narrow is not None:
            if self._narrow.labels:
                yield self._narrow
            return
        selection = self._selection or self._select()
        if selection.parts:
            for part in map(self._of_part, selection.parts):
                if (matrix := part.matrix()) is None:
                    yield from part.columns()
                elif matrix.labels:
                    yield matrix
        elif (segments := _segments(selection, self._start, self._end)) is None:
            yield from _Scan(selection, self._start, self._end).groups()
        elif segments:
            (series_ids, counts, times, values, _), irregular = assemble(segments)
            if len(series_ids):
                yield RaggedGroup(selection.labels(series_ids), counts, times, values)
            if irregular:
                yield from _merged_groups(selection, self._start, self._end, np.array(irregular, np.intp))

    def latest(self) -> SeriesGroup | None:
        selection = self._selection = self._selection or self._select()
        if not selection.is_in_one_buffer or not selection.is_intact or selection.parts:
            return None
        if (newest := selection.merged.sources[0].last_buffered(selection.merged.refs[0])) is None:
            return None
        times, values = newest
        if times.item(times.argmax()) > self._end:
            return None
        if times.item(times.argmin()) >= self._start and not np.count_nonzero(np.isnan(values)):
            series_ids = selection.merged.numbers[0]
        elif np.count_nonzero(is_absent(values)):
            return None
        else:
            series_ids = ((times >= self._start) & ~is_stale(values)).nonzero()[0]
            values = values[series_ids]
        return SeriesGroup(selection.labels(series_ids), np.array([self._end]), values[:, np.newaxis])

    def matrix(self) -> SeriesGroup | None:
        selection = self._selection = self._selection or self._select()
        if selection.parts:
            return None
        if not selection.merged.count:
            return _NO_SERIES
        if selection.merged.count >= _MIN_COHORT and (matrix := _small_matrix(selection, self._start, self._end)):
            return matrix
        group = self._narrow = read_narrow(selection, self._start, self._end)
        return group if isinstance(group, SeriesGroup) and group.values.size <= SMALL_MATRIX else None


def _segments(selection: Selection, start: int, end: int) -> list[Segments] | None:
    """Return all samples of a selection, oldest first, or None if it must be read by cohorts."""
    if selection.segment_readers is None:
        return None
    parts: list[Segments] = []
    for reader in selection.segment_readers:
        if (segments := reader.read(start, end)) is None:
            return None
        parts[:0] = segments
    merged = selection.merged
    for index in reversed(range(len(merged.sources))):
        if (buffered := merged.sources[index].buffered(merged.refs[index], start, end)) is not None:
            members, times, values, histograms = buffered
            if histograms:
                return None
            firsts = run_starts(members)
            series_ids, counts = merged.numbers[index][members[firsts]], run_lengths(firsts, len(times))
            parts.append(Segments(series_ids, counts, firsts, firsts, times, values))
    return parts


def _small_matrix(selection: Selection, start: int, end: int) -> SeriesGroup | None:
    """Read the only cohort of a selection, if its column blocks follow each other and hold few, finite floats."""
    if not selection.is_of_one_target or len(selection.cohorts) != 1 or not selection.is_intact:
        return None
    for source, refs in zip(selection.merged.sources, selection.merged.refs, strict=True):
        if source.has_buffered(refs, start):
            return None
    (cohort,) = selection.cohorts
    all_times: list[Times] = []
    all_values: list[Values] = []
    timestamps_left = SMALL_MATRIX // len(cohort.numbers)
    for reader in cohort.readers:
        times, first = reader.window(start, end)
        if count := len(times):
            timestamps_left -= count
            if timestamps_left < 0 or reader.has_histograms or (all_times and all_times[-1][-1] >= times[0]):
                return None
            all_times.append(times)
            all_values.append(reader.values(first, first + count))
    if not all_times:
        return _NO_SERIES
    times, values = all_times[0], all_values[0]
    if len(all_times) > 1:
        times, values = np.concatenate(all_times), np.concatenate(all_values, axis=1)
    if np.count_nonzero(np.isfinite(values)) < values.size:
        return None
    return SeriesGroup(selection.labels(cohort.numbers), times, values)


def _merged_groups(
    selection: Selection, start: int, end: int, wanted: NDArray[np.intp] | None
) -> Iterator[SeriesGroup]:
    for group in selection.merged.read(start, end, wanted):
        yield SeriesGroup(selection.labels(group.numbers), group.times, group.values, group.histograms)


class _Buffered:
    """The samples that one head has in its sample buffer, with their position for each merged series."""

    def __init__(self, count: int, series_ids: NDArray[np.intp], times: Times, values: Values) -> None:
        self.times, self.values = times, values
        starts = run_starts(series_ids)
        self.firsts, self.counts = np.zeros((2, count), np.intp)
        self.firsts[series_ids[starts]], self.counts[series_ids[starts]] = starts, run_lengths(starts, len(series_ids))

    def matrix(self, series_ids: NDArray[np.intp]) -> tuple[Times, Values] | None:
        """Return the samples of some series as a matrix, or None if they do not share their timestamps."""
        counts = self.counts[series_ids]
        if (counts != counts[0]).any():
            return None
        # Shape (series, samples per series).
        sample_indexes = self.firsts[series_ids, np.newaxis] + np.arange(counts[0])
        times = self.times[sample_indexes]
        return (times[0], self.values[sample_indexes]) if (times == times[0]).all() else None


class _Scan:
    """One pass over a selection's samples in a time range."""

    def __init__(self, selection: Selection, start: int, end: int) -> None:
        self._selection, self._start, self._end = selection, start, end
        self._buffers: list[_Buffered] = []
        self._buffered_histograms: Fragments = {}
        self._gathered_ids: list[NDArray[np.intp]] = []
        self._builder = RaggedBuilder()
        self._histograms: Fragments = {}
        self._gathered_size = 0
        self._irregular_ids: list[NDArray[np.intp]] = []

    def groups(self) -> Iterator[SeriesGroup | RaggedGroup]:
        selection = self._selection
        self._read_buffers()
        for cohort in selection.cohorts:
            if not selection.is_intact and selection.has_tombstone[cohort.numbers].any():
                self._irregular_ids.append(cohort.numbers)
            else:
                yield from self._read(cohort)
        yield from self._ragged_groups()
        if self._irregular_ids:
            yield from _merged_groups(selection, self._start, self._end, np.concatenate(self._irregular_ids))

    def _read_buffers(self) -> None:
        merged = self._selection.merged
        for source, refs, series_ids in reversed(list(zip(merged.sources, merged.refs, merged.numbers, strict=True))):
            buffered = source.buffered(refs, self._start, self._end)
            if buffered is not None:
                self._buffers.append(
                    _Buffered(merged.count, series_ids[buffered.members], buffered.times, buffered.values)
                )
                for member, fragment in buffered.histograms:
                    self._buffered_histograms.setdefault(int(series_ids[member]), []).append(fragment)

    def _read(self, cohort: Cohort) -> Iterator[SeriesGroup | RaggedGroup]:
        """Yield a cohort's samples as a matrix, or else gather them or set them aside."""
        series_ids, time_count, has_histograms = cohort.numbers, 0, False
        windows = []
        for reader in cohort.readers:
            times, first = reader.window(self._start, self._end)
            if len(times):
                windows.append((reader, times, first))
                time_count += len(times)
                has_histograms |= reader.has_histograms
        if len(series_ids) > 1 and len(series_ids) * time_count > MAX_SAMPLES:
            self._irregular_ids.append(series_ids)  # to be read a few series at a time
            return
        parts = [(times, reader.values(first, first + len(times))) for reader, times, first in windows]
        is_large = len(series_ids) * time_count >= MIN_MATRIX or len(self._selection.cohorts) == 1
        if has_histograms:
            yield from self._gather_histograms(series_ids, windows, parts)
        elif is_large and not self._buffered_histograms and (group := self._matrix(series_ids, parts)):
            yield group
        else:
            self._gather(series_ids, parts)
            if self._gathered_size >= MAX_RAGGED:
                yield from self._ragged_groups()

    def _gather(self, series_ids: NDArray[np.intp], parts: list[tuple[Times, Values]]) -> None:
        self._gathered_ids.append(series_ids)
        for times, values in parts:
            self._builder.add_matrix(series_ids, times, values)
            self._gathered_size += values.size

    def _gather_histograms(
        self,
        series_ids: NDArray[np.intp],
        windows: list[tuple[ColumnReader, Times, int]],
        parts: list[tuple[Times, Values]],
    ) -> Iterator[RaggedGroup]:
        """Gather a cohort that has native histograms, which are large, a few series at a time."""
        batch_size = max(1, _HISTOGRAMS_AT_ONCE // sum(len(times) for times, _ in parts))
        for start in range(0, len(series_ids), batch_size):
            members = slice(start, start + batch_size)
            self._gather(series_ids[members], [(times, values[members]) for times, values in parts])
            for reader, times, first in windows:
                for member, fragment in reader.histograms(members, first, times):
                    self._histograms.setdefault(int(series_ids[member]), []).append(fragment)
                    self._gathered_size += fragment.table.size
            if self._gathered_size >= MAX_RAGGED:
                yield from self._ragged_groups()

    def _matrix(self, series_ids: NDArray[np.intp], parts: list[tuple[Times, Values]]) -> SeriesGroup | None:
        """Join a cohort's ``parts`` and buffered samples, or return None if they are not one matrix in time order."""
        for buffer in self._buffers:
            if (part := buffer.matrix(series_ids)) is None:
                return None
            if len(part[0]):
                parts = sorted([*parts, part], key=lambda part: int(part[0][0]))
        if not parts:
            return None
        times, values = parts[0]
        if len(parts) > 1:
            times = np.concatenate([times for times, _ in parts])
            if any(before[0][-1] >= after[0][0] for before, after in pairwise(parts)):
                return None
            values = np.concatenate([values for _, values in parts], axis=1)
        if np.count_nonzero(is_absent(values[:, 0])):
            is_used = ~is_absent(values).all(axis=1)
            series_ids, values = series_ids[is_used], values[is_used]
        return SeriesGroup(self._selection.labels(series_ids), times, values) if len(series_ids) else None

    def _ragged_groups(self) -> Iterator[RaggedGroup]:
        """Yield the series that were gathered since the last call."""
        if not self._gathered_ids:
            return
        builder, histograms, gathered = self._builder, self._histograms, self._gathered_ids
        self._builder, self._histograms, self._gathered_ids, self._gathered_size = RaggedBuilder(), {}, [], 0
        if self._buffers:
            series_ids = np.concatenate(gathered)
            for buffer in self._buffers:
                builder.add_rows(
                    series_ids, buffer.firsts[series_ids], buffer.counts[series_ids], buffer.times, buffer.values
                )
            for series_id in (
                self._buffered_histograms.keys() & series_ids.tolist() if self._buffered_histograms else ()
            ):
                histograms.setdefault(series_id, []).extend(self._buffered_histograms[series_id])
        floats, irregular = builder.build()
        groups: list[Ragged] = []
        if histograms:
            groups, irregular_histograms = histogram_groups(histograms, floats, set(irregular))
            floats, irregular = floats.without(list(histograms)), irregular + irregular_histograms
        if irregular:
            self._irregular_ids.append(np.array(irregular, np.intp))
        for series_ids, counts, times, values, table in (floats, *groups):
            if len(series_ids):
                yield RaggedGroup(self._selection.labels(series_ids), counts, times, values, table)
