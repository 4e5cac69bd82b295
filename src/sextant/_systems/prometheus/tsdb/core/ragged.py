"""Assembles fragments of series, from many column blocks and sample buffers, into ragged arrays."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.model.arrays import counts_without, ranges, run_starts
from sextant._systems.prometheus.model.histogram_cells import HistogramRows
from sextant._systems.prometheus.model.samples import is_absent
from sextant._systems.prometheus.tsdb.core.series_set import Segments, Times, Values

type Numbers = NDArray[np.intp]


class Ragged(NamedTuple):
    """A ``RaggedGroup`` with the series' IDs in place of their labels.

    ``numbers`` and ``counts`` have an item per series. ``times`` and ``values`` have one per sample, series by series.
    """

    numbers: Numbers
    counts: Numbers
    times: Times
    values: Values
    table: HistogramRows | None = None

    def without(self, numbers: Sequence[int]) -> Ragged:
        is_kept = np.isin(self.numbers, numbers, invert=True)
        samples = is_kept.repeat(self.counts)
        return Ragged(self.numbers[is_kept], self.counts[is_kept], self.times[samples], self.values[samples])


class RaggedBuilder:
    """Collects float samples of any series, and sorts them by series and time."""

    def __init__(self) -> None:
        self._series_ids: list[Numbers] = []
        self._times: list[Times] = []
        self._values: list[Values] = []
        self._rows: list[Segments] = []

    def add_matrix(self, numbers: Numbers, times: Times, values: Values) -> None:
        """Add a matrix with a row for each of the series ``numbers``."""
        self._series_ids.append(numbers)
        self._times.append(times)
        self._values.append(values)

    def add_rows(self, numbers: Numbers, firsts: Numbers, counts: Numbers, times: Times, values: Values) -> None:
        """Add ``counts`` samples for each series, which begin at ``firsts`` in ``times`` and ``values``."""
        self._rows.append(Segments(numbers, counts, firsts, firsts, times, values))

    def build(self) -> tuple[Ragged, list[int]]:
        """Return the series that have samples, and the IDs of those left out for having two for a timestamp."""
        if not self._series_ids:
            return assemble(self._rows)
        matrices = Segments.of_matrices(np.concatenate(self._series_ids), self._times, self._values)
        return assemble([matrices, *self._rows])


def assemble(parts: Sequence[Segments]) -> tuple[Ragged, list[int]]:
    """Sort samples by series and time, and return the same as ``RaggedBuilder.build``. ``parts`` are oldest first."""
    if not parts:
        return Ragged(np.zeros(0, np.intp), np.zeros(0, np.intp), np.zeros(0, np.int64), np.zeros(0)), []
    series_ids, counts, time_firsts, value_firsts, times, values = parts[0] if len(parts) == 1 else _joined(parts)
    order = series_ids.argsort(kind="stable")
    series_ids, counts = series_ids[order], counts[order]
    indexes = ranges(value_firsts[order], counts)
    values = values.take(indexes)
    indexes += (time_firsts - value_firsts)[order].repeat(counts)
    times = times.take(indexes)
    starts = run_starts(series_ids)
    if len(starts) < len(series_ids):
        series_ids, counts = series_ids[starts], np.add.reduceat(counts, starts)
    return _in_time_order(without_absent(Ragged(series_ids, counts, times, values)))


def without_absent(ragged: Ragged) -> Ragged:
    """Drop the floats that stand for no sample, and the series without any."""
    series_ids, counts, times, values, _ = ragged
    is_missing = is_absent(values)
    if np.count_nonzero(is_missing):
        counts, is_present = counts_without(counts, is_missing), ~is_missing
        times, values = times[is_present], values[is_present]
    if np.count_nonzero(counts) < len(counts):
        series_ids, counts = series_ids[counts > 0], counts[counts > 0]
    return Ragged(series_ids, counts, times, values)


def _joined(parts: Sequence[Segments]) -> Segments:
    joined = Segments(*map(np.concatenate, zip(*parts, strict=True)))
    first = 0
    for part in parts[:-1]:
        first += len(part.counts)
        joined.time_firsts[first:] += len(part.times)
        joined.value_firsts[first:] += len(part.values)
    return joined


def _in_time_order(ragged: Ragged) -> tuple[Ragged, list[int]]:
    """Sort, in place, only the series with late samples, and leave out those with two samples for a timestamp."""
    series_ids, counts, times, values, _ = ragged
    ends, is_late = counts.cumsum(), times[1:] <= times[:-1]
    is_late[ends[:-1] - 1] = False
    if not np.count_nonzero(is_late):
        return ragged, []
    rows = np.unique(ends.searchsorted(is_late.nonzero()[0], side="right"))
    indexes, owners = ranges((ends - counts)[rows], counts[rows]), series_ids[rows].repeat(counts[rows])
    order = indexes[np.lexsort((times[indexes], owners))]
    times[indexes], values[indexes] = times[order], values[order]
    repeated = np.unique(owners[1:][(np.diff(owners) == 0) & (np.diff(times[indexes]) == 0)]).tolist()
    return ragged.without(repeated) if repeated else ragged, repeated
