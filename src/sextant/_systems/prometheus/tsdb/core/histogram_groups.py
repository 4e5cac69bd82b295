"""Assembles fragments of native histogram series, in any order and of any bucket schemas, into ragged groups."""

from collections.abc import Iterator

import numpy as np

from sextant._shared.promlib.model.histogram import CounterResetHint
from sextant._systems.prometheus.model.arrays import run_lengths, run_starts
from sextant._systems.prometheus.model.histogram_cells import (
    HistogramCells,
    HistogramRows,
    Part,
    cells_of,
    have_similar_buckets,
    with_floats,
)
from sextant._systems.prometheus.model.histogram_table import SUM, BucketSchema, HistogramTable, concatenated
from sextant._systems.prometheus.model.samples import STALE, is_stale
from sextant._systems.prometheus.tsdb.core.ragged import Numbers, Ragged
from sextant._systems.prometheus.tsdb.core.series_set import HistogramFragment, Times

type Fragments = dict[int, list[HistogramFragment]]
"""The native histograms of series, by series ID."""


def histogram_groups(histograms: Fragments, floats: Ragged, skipped: set[int]) -> tuple[list[Ragged], list[int]]:
    """Build ragged groups of the series in ``histograms`` but not ``skipped``, with their samples in ``floats``.

    Also return the IDs of the series left out for having two samples for a timestamp.
    """
    wanted = histograms.keys() - skipped
    mixed = wanted.intersection(floats.numbers.repeat(floats.counts)[~is_stale(floats.values)].tolist())
    groups = [
        _group(part, histograms, floats)
        for series_ids in (wanted - mixed, mixed)
        if series_ids
        for part in _with_similar_buckets(sorted(series_ids), histograms)
    ]
    return groups, sorted(wanted.difference(*(group.numbers.tolist() for group in groups)))


def _with_similar_buckets(series_ids: list[int], histograms: Fragments) -> Iterator[list[int]]:
    """Divide series into parts whose common table would not consist mostly of empty buckets."""
    tables = [fragment.table for series_id in series_ids for fragment in histograms[series_id]]
    if len(series_ids) == 1 or have_similar_buckets(tables):
        yield series_ids
    else:
        yield from _with_similar_buckets(series_ids[: len(series_ids) // 2], histograms)
        yield from _with_similar_buckets(series_ids[len(series_ids) // 2 :], histograms)


def _dense_runs(tables: list[HistogramTable]) -> list[HistogramTable]:
    """Concatenate neighbouring tables as far as they have similar buckets."""
    if len(tables) == 1 or have_similar_buckets(tables):
        return [concatenated(tables)]
    middle = len(tables) // 2
    return _dense_runs(tables[:middle]) + _dense_runs(tables[middle:])


def _group(series_ids: list[int], histograms: Fragments, floats: Ragged) -> Ragged:
    """Merge the fragments, floats and stale markers of each series, leaving out the series that repeat a timestamp."""
    by_schema: dict[BucketSchema, list[tuple[int, HistogramFragment]]] = {}
    for series_id in series_ids:
        for fragment in histograms[series_id]:
            by_schema.setdefault(fragment.table.schema, []).append((series_id, fragment))
    tables: list[HistogramTable] = []
    for alike in by_schema.values():
        own = [fragment.table for _, fragment in alike]
        tables += _dense_runs(own) if len(series_ids) == 1 else [concatenated(own)]  # several series are similar
    all_times = [fragment.times for alike in by_schema.values() for _, fragment in alike]
    owners = np.array([series_id for alike in by_schema.values() for series_id, _ in alike])
    owners, times = owners.repeat(list(map(len, all_times))), np.concatenate(all_times)
    count = len(times)
    float_values = np.zeros(count)
    if len(floats.numbers):
        is_own = np.isin(floats.numbers, series_ids).repeat(floats.counts)
        owners = np.concatenate((owners, floats.numbers.repeat(floats.counts)[is_own]))
        times = np.concatenate((times, floats.times[is_own]))
        float_values = np.concatenate((float_values, floats.values[is_own]))
    order = _in_order(owners, times)
    owners, is_sample = owners[order], ~is_stale(float_values)[order]
    rows, starts = order[is_sample], run_starts(owners)
    values = np.where(is_sample, is_sample.cumsum() - 1.0, STALE)
    is_histogram = rows < count
    table = _rechecked(HistogramCells(rows[is_histogram], tuple(tables)), run_starts(owners[order < count]))
    if len(table) < len(rows):
        table = with_floats(cells_of(table).spread(is_histogram), float_values[rows])
    return Ragged(owners[starts], run_lengths(starts, len(owners)), times[order], values, table)


def _in_order(owners: Numbers, times: Times) -> Numbers:
    """Return the indexes of samples by series and time, without the series that repeat a timestamp."""
    order = owners.argsort(kind="stable")
    sorted_owners, own_times = owners[order], times[order]
    is_same_series = sorted_owners[1:] == sorted_owners[:-1]
    if np.count_nonzero(is_same_series & (own_times[1:] <= own_times[:-1])):
        order = np.lexsort((times, owners))
        if len(repeated := sorted_owners[1:][is_same_series & (np.diff(times[order]) == 0)]):
            return order[np.isin(sorted_owners, repeated, invert=True)]
    return order


def _rechecked(histograms: HistogramCells, series_starts: Numbers) -> HistogramRows:
    """Clear the "no reset" hints that do not hold for a histogram's predecessor, as ``rechecked`` does."""
    is_start = np.zeros(len(histograms), np.bool_)
    is_start[series_starts] = True
    parts: list[Part] = []
    table_numbers, all_rows = histograms.locations()
    for number, whole in enumerate(histograms.tables):
        cells = (table_numbers == number).nonzero()[0]
        rows = all_rows[cells]
        table = whole.take(rows) if len(rows) < len(whole) or np.count_nonzero(rows[1:] < rows[:-1]) else whole
        is_lower = table.numbers[1:] < table.numbers[:-1]
        is_lower[:, SUM] = False
        is_wrong = np.ones(len(table), np.bool_)
        is_wrong[1:] = (table.hints[:-1] == CounterResetHint.GAUGE.value) | (cells[1:] != cells[:-1] + 1)
        is_wrong[1:][is_lower.ravel().nonzero()[0] // is_lower.shape[1]] = True
        is_wrong &= (table.hints == CounterResetHint.NO_RESET.value) & ~is_start[cells]
        hints = np.where(is_wrong, CounterResetHint.UNKNOWN.value, table.hints)
        parts.append((cells, table.holding(table.numbers, hints)))
    return parts[0][1] if len(parts) == 1 else HistogramCells.of_parts(len(histograms), parts)
