"""The head's buffer for individually appended samples: from rules, remote write and OTLP, or out of order."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
    pack_histogram,
    unpack_histogram,
)
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.arrays import ranges
from sextant._systems.prometheus.tsdb.core.counter_resets import rechecked_columns
from sextant._systems.prometheus.tsdb.core.series_set import (
    HistogramFragment,
    Histograms,
    Piece,
    SeriesSlice,
    Times,
    Values,
)
from sextant._systems.prometheus.tsdb.core.shapes import Refs, mix
from sextant._systems.prometheus.tsdb.head.histogram_tables import HistogramTables

FULL_RUN: Final = 1 << 19
"""A run of this many samples is not merged again, which bounds the time and the memory of an append."""
_FEW_SERIES: Final = 1 << 14
"""Up to this many series are looked up in all runs at once."""


@dataclass(frozen=True, slots=True)
class Run:
    """A run of unique samples, sorted by series and then by time."""

    refs: Refs
    times: Times
    values: Values

    def of(self, wanted: Refs, start: int, end: int) -> Run:
        """Return the samples of the sorted series ``wanted`` within the time range."""
        if len(wanted) * 8 < len(self.refs):
            firsts = np.searchsorted(self.refs, wanted)
            indexes = ranges(firsts, np.searchsorted(self.refs, wanted, side="right") - firsts)
        else:
            indexes = np.flatnonzero(np.isin(self.refs, wanted))
        indexes = indexes[(self.times[indexes] >= start) & (self.times[indexes] <= end)]
        return Run(self.refs[indexes], self.times[indexes], self.values[indexes])


class _Span(NamedTuple):
    """A run with its first and last timestamp, and with views of its arrays, which are quicker to slice."""

    first_time: int
    last_time: int
    run: Run
    times: memoryview
    values: memoryview

    def is_within(self, wanted: Refs, start: int, end: int) -> bool:
        """Whether all samples are in the time range, and the sorted ``wanted`` has every series up to the last one."""
        last_ref: int = self.run.refs.item(-1)
        has_all = last_ref < len(wanted) and wanted.item(last_ref) == last_ref
        return has_all and start <= self.first_time and self.last_time <= end


_EMPTY: Final = Run(np.zeros(0, np.int32), np.zeros(0, np.int64), np.zeros(0))


def _looked_up(runs: Sequence[Run], wanted: Refs, start: int, end: int) -> Run:
    """Return the merged ``Run.of`` of all runs, with few array operations for each."""
    bounds = np.array([wanted, wanted + 1])
    # Shape (runs, 2, series): where the samples of each series begin and end.
    edges = np.array([run.refs.searchsorted(bounds) for run in runs])
    counts = edges[:, 1] - edges[:, 0]
    indexes = ranges(edges[:, 0].ravel(), counts.ravel())
    limits = pairwise([0, *counts.cumsum()[len(wanted) - 1 :: len(wanted)].tolist()])
    parts = [(run, indexes[first:last]) for run, (first, last) in zip(runs, limits, strict=True) if first < last]
    if not parts:
        return _EMPTY
    times = np.concatenate([run.times[own] for run, own in parts])
    refs = np.concatenate([run.refs[own] for run, own in parts])
    values = np.concatenate([run.values[own] for run, own in parts])
    in_range = ((times >= start) & (times <= end)).nonzero()[0]
    return _sorted(refs[in_range], times[in_range], values[in_range])


def merged(runs: Sequence[Run]) -> Run:
    """Merge runs, given oldest first. For the same series and timestamp, the later run wins."""
    refs = np.concatenate([run.refs for run in runs])
    times = np.concatenate([run.times for run in runs])
    values = np.concatenate([run.values for run in runs])
    return _sorted(refs, times, values)


def _sorted(refs: Refs, times: Times, values: Values) -> Run:
    if np.count_nonzero(refs[1:] < refs[:-1]):
        order = refs.argsort(kind="stable")  # takes linear time for sorted runs
        refs, times, values = refs[order], times[order], values[order]
    if not np.count_nonzero((times[1:] <= times[:-1]) & (refs[1:] == refs[:-1])):
        return Run(refs, times, values)
    order = np.lexsort((times, refs))
    refs, times = refs[order], times[order]
    is_last = np.ones(len(refs), np.bool_)
    is_last[:-1] = (refs[1:] != refs[:-1]) | (times[1:] != times[:-1])
    return Run(refs[is_last], times[is_last], values[order[is_last]])


class _BufferedHistograms(Mapping[tuple[int, int], Histogram]):
    """A view by series reference and timestamp of the packed histograms in ``by_series``."""

    def __init__(self, by_series: dict[int, dict[int, bytes]]) -> None:
        self.by_series = by_series

    @classmethod
    def of(cls, histograms: Mapping[tuple[int, int], Histogram]) -> _BufferedHistograms:
        if isinstance(histograms, _BufferedHistograms):
            return histograms
        by_series: dict[int, dict[int, bytes]] = {}
        for (ref, time), histogram in histograms.items():
            by_series.setdefault(ref, {})[time] = pack_histogram(histogram)
        return cls(by_series)

    def __getitem__(self, key: tuple[int, int]) -> Histogram:
        ref, time = key
        return unpack_histogram(self.by_series[ref][time])

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return ((ref, time) for ref, by_time in self.by_series.items() for time in by_time)

    def __len__(self) -> int:
        return sum(map(len, self.by_series.values()))


@dataclass(frozen=True, slots=True)
class BufferPiece:
    """A reader for series in the head's sample buffer that have identical timestamps."""

    members: NDArray[np.intp]
    times: Times
    firsts: NDArray[np.intp]
    run: Run
    histograms: Mapping[tuple[int, int], Histogram]

    def read(self, member_indexes: NDArray[np.intp]) -> tuple[Values, Histograms]:
        firsts = self.firsts[member_indexes]
        values = self.run.values[firsts[:, None] + np.arange(len(self.times))]
        by_series = _BufferedHistograms.of(self.histograms).by_series
        if not by_series:
            return values, {}
        histograms = {}
        times = self.times.tolist()
        for row, ref in enumerate(self.run.refs[firsts].tolist()):
            by_time = by_series.get(ref)
            if by_time and (places := [place for place, time in enumerate(times) if time in by_time]):
                packed = [by_time[times[place]] for place in places]
                histograms[row] = rechecked_columns(HistogramColumns(places, packed))
        return values, histograms


def pieces_of(run: Run, wanted: Refs, histograms: Mapping[tuple[int, int], Histogram]) -> Iterator[Piece]:
    """Split sorted samples into groups of series with identical timestamps, and yield a reader for each.

    Each reader's ``members`` are indexes into the sorted ``wanted``.
    """
    if not len(run.refs):
        return
    firsts = np.flatnonzero(np.append(True, run.refs[1:] != run.refs[:-1]))
    counts = np.diff(np.append(firsts, len(run.refs)))
    # Series are grouped by a hash of their timestamps.
    time_hashes = np.add.reduceat(mix(run.times.view(np.uint64)), firsts)
    _, representatives, group_of = np.unique(
        time_hashes + mix(counts.astype(np.uint64)), return_index=True, return_inverse=True
    )
    order = np.argsort(group_of, kind="stable")
    edges = np.searchsorted(group_of[order], np.arange(len(representatives) + 1))
    members = np.searchsorted(wanted, run.refs[firsts])
    for group, representative in enumerate(representatives.tolist()):
        in_group = order[edges[group] : edges[group + 1]]
        times = run.times[firsts[representative] : firsts[representative] + counts[representative]]
        yield BufferPiece(members[in_group], times, firsts[in_group], run, histograms)


class SampleBuffer:
    """The head's individually appended samples, as sorted runs. One thread writes; others may read."""

    def __init__(self) -> None:
        self.count = 0
        self._spans: tuple[_Span, ...] = ()
        """The sorted runs of samples, oldest first.

        Each is full or at least twice as long as the next, so a sample is re-sorted only a few times.
        """
        self._by_series: dict[int, dict[int, bytes]] = {}
        """The packed histograms, by series reference and then by timestamp."""
        self._tables = HistogramTables()

    def add(self, refs: Refs, times: Times, values: Values, histograms: Mapping[int, Histogram]) -> None:
        """Add samples, given as parallel arrays of series references, timestamps and values.

        ``histograms`` is keyed by index into these arrays.
        """
        if columns := HistogramColumns.of(histograms):
            places = columns.places
            for ref, time, histogram in zip(refs[places].tolist(), times[places].tolist(), columns.packed, strict=True):
                self._by_series.setdefault(ref, {})[time] = histogram
        self.count += len(refs)
        new_run = Run(refs.copy(), times.astype(np.int64), values.astype(np.float64))
        runs = [
            *(span.run for span in self._spans),
            new_run if (refs[1:] > refs[:-1]).all() else _sorted(new_run.refs, new_run.times, new_run.values),
        ]
        while len(runs) > 1 and len(runs[-2].refs) < min(2 * len(runs[-1].refs), FULL_RUN):
            runs[-2:] = [merged(runs[-2:])]
        newest = runs[-1]
        span = _Span(int(newest.times.min()), int(newest.times.max()), newest, newest.times.data, newest.values.data)
        self._spans = (*self._spans[: len(runs) - 1], span)

    def times(self) -> list[Times]:
        return [span.run.times for span in self._spans]

    def of(self, wanted: Refs, start: int, end: int) -> Run:
        """Return the samples of the sorted series ``wanted`` within the time range."""
        spans = [span for span in self._spans if span.first_time <= end and span.last_time >= start]
        runs = [span.run for span in spans]
        if spans and all(span.is_within(wanted, start, end) for span in spans):  # as when the head is flushed
            return runs[0] if len(runs) == 1 else merged(runs)
        if runs and 0 < len(wanted) <= _FEW_SERIES:
            return _looked_up(runs, wanted, start, end)
        return merged([_EMPTY, *(run.of(wanted, start, end) for run in runs)])

    def slices(self, refs: list[int], series_ids: list[int], start: int, end: int) -> list[SeriesSlice] | None:
        """Return the samples of a few series within the time range, run by run, or None if one has histograms."""
        slices: list[SeriesSlice] = []
        bounds = np.array([(ref, ref + 1) for ref in refs], np.int32)
        for first_time, last_time, run, times, values in self._spans:
            if first_time > end or last_time < start:
                continue
            for series_id, (low, high) in zip(series_ids, run.refs.searchsorted(bounds).tolist(), strict=True):
                first = low if first_time >= start else bisect_left(times, start, low, high)
                last = high if last_time <= end else bisect_right(times, end, first, high)
                if first < last:
                    slices.append((series_id, times[first:last], values[first:last]))
        return slices if self._by_series.keys().isdisjoint(refs) else None

    def histograms(self, refs: Refs, start: int, end: int) -> Iterator[tuple[int, HistogramFragment]]:
        """Yield the native histograms of the series ``refs`` in the time range, as ``ColumnReader.histograms`` does."""
        for member, ref in enumerate(refs.tolist()) if self._by_series else ():
            if by_time := self._by_series.get(ref):
                for table in self._tables.of_packed(ref, by_time):
                    if rows := table.rows(start, end + 1):
                        yield member, table.fragment(rows, table.positions[rows])

    def pieces(self, wanted: Refs, start: int, end: int) -> Iterator[Piece]:
        yield from pieces_of(self.of(wanted, start, end), wanted, _BufferedHistograms(self._by_series))
