"""Assembles fragments of series, from many column blocks and sample buffers, into ragged arrays."""

from collections.abc import Sequence
from typing import NamedTuple, TypeAlias

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.arrays import ranges, run_lengths, run_starts
from sextant.metrics.model.histogram_cells import HistogramRows
from sextant.metrics.model.samples import is_absent
from sextant.metrics.tsdb.core.series_set import Times, Values

Numbers: TypeAlias = NDArray[np.intp]


class Ragged(NamedTuple):
    """A ``RaggedGroup`` with the series' IDs in place of their labels.

    ``numbers`` and ``counts`` have an item per series. ``times`` and ``values`` have one per sample, series by series.
    """

    numbers: Numbers
    counts: Numbers
    times: Times
    values: Values
    table: HistogramRows | None = None

    def without(self, numbers: Sequence[int]) -> "Ragged":
        is_kept = np.isin(self.numbers, numbers, invert=True)
        samples = is_kept.repeat(self.counts)
        return Ragged(self.numbers[is_kept], self.counts[is_kept], self.times[samples], self.values[samples])


class RaggedBuilder:
    """Collects float samples of any series, and sorts them by series and time."""

    def __init__(self) -> None:
        self._series_ids: list[Numbers] = []
        self._times: list[Times] = []
        self._values: list[Values] = []
        self._rows: list[tuple[Numbers, Numbers, Numbers, Times, Values]] = []

    def add_matrix(self, numbers: Numbers, times: Times, values: Values) -> None:
        """Add a matrix with a row for each of the series ``numbers``."""
        self._series_ids.append(numbers)
        self._times.append(times)
        self._values.append(values)

    def add_rows(self, numbers: Numbers, firsts: Numbers, counts: Numbers, times: Times, values: Values) -> None:
        """Add ``counts`` samples for each series, which begin at ``firsts`` in ``times`` and ``values``."""
        self._rows.append((numbers, firsts, counts, times, values))

    def build(self) -> tuple[Ragged, list[int]]:
        """Return the series that have samples, and the IDs of those left out for having two for a timestamp."""
        series_ids, times, values = self._by_series()
        is_missing = is_absent(values)
        if is_missing.any():
            is_present = ~is_missing
            series_ids, times, values = series_ids[is_present], times[is_present], values[is_present]
        starts = run_starts(series_ids)
        ragged = Ragged(series_ids[starts], run_lengths(starts, len(series_ids)), times, values)
        is_same_series = series_ids[1:] == series_ids[:-1]
        if not (is_same_series & (times[1:] <= times[:-1])).any():
            return ragged, []
        order = np.lexsort((times, series_ids))
        ragged = ragged._replace(times=times[order], values=values[order])
        repeated = np.unique(series_ids[1:][is_same_series & (ragged.times[1:] == ragged.times[:-1])]).tolist()
        return ragged.without(repeated), repeated

    def _by_series(self) -> tuple[Numbers, Times, Values]:
        """Return the series ID, timestamp and value of every sample, sorted by series."""
        parts = []
        if self._series_ids:
            series_counts, time_counts = np.array([list(map(len, self._series_ids)), list(map(len, self._times))])
            counts = time_counts.repeat(series_counts)
            times = np.concatenate(self._times)[
                ranges((time_counts.cumsum() - time_counts).repeat(series_counts), counts)
            ]
            parts.append((np.concatenate(self._series_ids), counts, times, np.concatenate(self._values, axis=None)))
        for series_ids, firsts, counts, times, values in self._rows:
            sample_indexes = ranges(firsts, counts)
            parts.append((series_ids, counts, times[sample_indexes], values[sample_indexes]))
        if not parts:
            return np.zeros(0, np.intp), np.zeros(0, np.int64), np.zeros(0)
        series_ids, counts, times, values = (
            parts[0] if len(parts) == 1 else map(np.concatenate, zip(*parts, strict=True))
        )
        if (series_ids[1:] < series_ids[:-1]).any():
            order = series_ids.argsort(kind="stable")
            sample_indexes = ranges((counts.cumsum() - counts)[order], counts[order])
            series_ids, counts, times, values = (
                series_ids[order],
                counts[order],
                times[sample_indexes],
                values[sample_indexes],
            )
        return series_ids.repeat(counts), times, values
