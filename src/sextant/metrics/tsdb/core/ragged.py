"""Assembles fragments of series, from many column blocks and sample buffers, into ragged arrays."""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple, TypeAlias

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.arrays import ranges, run_lengths, run_starts
from sextant.metrics.model.histogram_table import SUM, BucketSchema, HistogramTable, concatenated, united_buckets
from sextant.metrics.model.samples import STALE, is_absent, is_stale
from sextant.metrics.tsdb.core.series_set import HistogramFragment, Times, Values
from sextant.prometheus.model.histogram import CounterResetHint

Numbers: TypeAlias = NDArray[np.intp]
Fragments: TypeAlias = dict[int, list[HistogramFragment | None]]
"""The native histograms of series, by series ID. None stands for histograms with different bucket schemas."""

_MAX_WIDENING: Final = 4
"""Series share a table only while that has at most this many times the numbers of their own tables."""


class Ragged(NamedTuple):
    """A ``RaggedGroup`` with the series' IDs in place of their labels.

    ``numbers`` and ``counts`` have an item per series. ``times`` and ``values`` have one per sample, series by series.
    """

    numbers: Numbers
    counts: Numbers
    times: Times
    values: Values
    table: HistogramTable | None = None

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


class _HistogramSeries(NamedTuple):
    number: int
    fragments: list[HistogramFragment]
    """In time order."""
    stale_times: Times


def histogram_groups(histograms: Fragments, floats: Ragged, skipped: set[int]) -> tuple[list[Ragged], list[int]]:
    """Build ragged groups of the series in ``histograms`` but not ``skipped``, with the stale markers in ``floats``.

    Also return the IDs of the series left out for having other floats, several schemas or overlapping fragments.
    """
    ends = floats.counts.cumsum()
    samples_of = dict(zip(floats.numbers.tolist(), map(slice, ends - floats.counts, ends), strict=True))
    by_schema: dict[BucketSchema, list[_HistogramSeries]] = {}
    irregular: list[int] = []
    for series_id in sorted(histograms.keys() - skipped):
        fragments = sorted(filter(None, histograms[series_id]), key=lambda fragment: int(fragment.times[0]))
        is_regular = len(fragments) == len(histograms[series_id]) and all(
            before.times[-1] < after.times[0] and before.table.schema == after.table.schema
            for before, after in pairwise(fragments)
        )
        samples = samples_of.get(series_id, slice(0))
        stale_times = floats.times[samples]
        if is_regular and len(stale_times):
            is_repeated = np.isin(stale_times, np.concatenate([fragment.times for fragment in fragments]))
            is_regular = bool(is_stale(floats.values[samples]).all() and not is_repeated.any())
        if is_regular:
            by_schema.setdefault(fragments[0].table.schema, []).append(
                _HistogramSeries(series_id, fragments, stale_times)
            )
        else:
            irregular.append(series_id)
    return [
        _histogram_group(part) for series in by_schema.values() for part in _with_similar_buckets(series)
    ], irregular


def _with_similar_buckets(series: list[_HistogramSeries]) -> Iterator[list[_HistogramSeries]]:
    """Divide series into parts whose common table would not consist mostly of empty buckets."""
    tables = [fragment.table for member in series for fragment in member.fragments]
    united_size = sum(map(len, tables)) * sum(map(len, united_buckets(tables)))
    if len(series) == 1 or united_size <= _MAX_WIDENING * sum(table.numbers.size for table in tables):
        yield series
    else:
        yield from _with_similar_buckets(series[: len(series) // 2])
        yield from _with_similar_buckets(series[len(series) // 2 :])


def _histogram_group(series: list[_HistogramSeries]) -> Ragged:
    fragments = [fragment for member in series for fragment in member.fragments]
    counts = np.array([sum(len(fragment.times) for fragment in member.fragments) for member in series])
    table = _rechecked(concatenated([fragment.table for fragment in fragments]), counts.cumsum() - counts)
    times, values = np.concatenate([fragment.times for fragment in fragments]), np.arange(len(table), dtype=np.float64)
    stale_counts = np.array([len(member.stale_times) for member in series])
    if stale_counts.any():
        rows = np.arange(len(series))
        times = np.concatenate([times, *(member.stale_times for member in series)])
        order = np.lexsort((times, np.concatenate((rows.repeat(counts), rows.repeat(stale_counts)))))
        times, values = times[order], np.concatenate((values, np.full(stale_counts.sum(), STALE)))[order]
    return Ragged(np.array([member.number for member in series]), counts + stale_counts, times, values, table)


def _rechecked(table: HistogramTable, series_starts: Numbers) -> HistogramTable:
    """Clear the "no reset" hints that do not hold for a histogram's predecessor, as ``rechecked`` does."""
    is_lower = table.numbers[1:] < table.numbers[:-1]
    is_lower[:, SUM] = False
    is_wrong = np.zeros(len(table), np.bool_)
    is_wrong[1:] = table.hints[:-1] == CounterResetHint.GAUGE
    is_wrong[np.flatnonzero(is_lower) // is_lower.shape[1] + 1] = True
    is_wrong[series_starts] = False
    is_wrong &= table.hints == CounterResetHint.NO_RESET
    return table.holding(table.numbers, np.where(is_wrong, np.uint8(CounterResetHint.UNKNOWN), table.hints))
