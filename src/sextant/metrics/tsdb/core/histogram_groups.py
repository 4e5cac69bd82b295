"""Assembles fragments of native histogram series, in any order and of any bucket schemas, into ragged groups."""

from collections.abc import Iterator
from typing import Final, TypeAlias

import numpy as np

from sextant.metrics.model.arrays import run_lengths, run_starts
from sextant.metrics.model.histogram_cells import HistogramCells, HistogramRows, cells_of, chained, tables_of
from sextant.metrics.model.histogram_table import FIRST_BUCKET, SUM, BucketSchema, united_buckets
from sextant.metrics.model.samples import is_stale
from sextant.metrics.tsdb.core.ragged import Numbers, Ragged
from sextant.metrics.tsdb.core.series_set import HistogramFragment
from sextant.prometheus.model.histogram import CounterResetHint

Fragments: TypeAlias = dict[int, list[HistogramFragment]]
"""The native histograms of series, by series ID."""

_MAX_WIDENING: Final = 4
"""Series share a table only while that has at most this many times the numbers of their own tables."""


def histogram_groups(histograms: Fragments, floats: Ragged, skipped: set[int]) -> tuple[list[Ragged], list[int]]:
    """Build ragged groups of the series in ``histograms`` but not ``skipped``, with the stale markers in ``floats``.

    Also return the IDs of the series left out for having other floats, or two samples for a timestamp.
    """
    wanted = histograms.keys() - skipped
    irregular = wanted.intersection(np.unique(floats.numbers.repeat(floats.counts)[~is_stale(floats.values)]).tolist())
    by_schema: dict[BucketSchema, list[int]] = {}
    for series_id in sorted(wanted - irregular):
        by_schema.setdefault(tables_of(histograms[series_id][0].table)[0].schema, []).append(series_id)
    parts = (part for series_ids in by_schema.values() for part in _with_similar_buckets(series_ids, histograms))
    groups = [_group(part, histograms, floats) for part in parts]
    return groups, sorted(wanted.difference(*(group.numbers.tolist() for group in groups)))


def _with_similar_buckets(series_ids: list[int], histograms: Fragments) -> Iterator[list[int]]:
    """Divide series into parts whose common table would not consist mostly of empty buckets."""
    fragments = [fragment for series_id in series_ids for fragment in histograms[series_id]]
    buckets = united_buckets([table for fragment in fragments for table in tables_of(fragment.table)])
    united_size = sum(len(fragment.times) for fragment in fragments) * (FIRST_BUCKET + sum(map(len, buckets)))
    if len(series_ids) == 1 or united_size <= _MAX_WIDENING * sum(fragment.table.size for fragment in fragments):
        yield series_ids
    else:
        yield from _with_similar_buckets(series_ids[: len(series_ids) // 2], histograms)
        yield from _with_similar_buckets(series_ids[len(series_ids) // 2 :], histograms)


def _group(series_ids: list[int], histograms: Fragments, floats: Ragged) -> Ragged:
    """Merge the fragments and stale markers of each series, leaving out the series that repeat a timestamp."""
    fragments = [fragment for series_id in series_ids for fragment in histograms[series_id]]
    owners = np.array([series_id for series_id in series_ids for _ in histograms[series_id]])
    owners = owners.repeat([len(fragment.times) for fragment in fragments])
    table = chained([fragment.table for fragment in fragments])
    times, values = np.concatenate([fragment.times for fragment in fragments]), np.arange(len(table), dtype=np.float64)
    if len(floats.numbers):
        is_marker = np.isin(floats.numbers, series_ids).repeat(floats.counts)
        owners = np.concatenate((owners, floats.numbers.repeat(floats.counts)[is_marker]))
        times = np.concatenate((times, floats.times[is_marker]))
        values = np.concatenate((values, floats.values[is_marker]))
    if len(times) > len(table) or np.count_nonzero((times[1:] <= times[:-1]) & (owners[1:] == owners[:-1])):
        order = np.lexsort((times, owners))
        is_repeated = (np.diff(times[order]) == 0) & (np.diff(owners[order]) == 0)
        if np.count_nonzero(is_repeated):
            order = order[np.isin(owners[order], owners[order[1:][is_repeated]], invert=True)]
        owners, times, values, is_histogram = owners[order], times[order], values[order], order < len(table)
        table = table.take(order[is_histogram])
        values[is_histogram] = np.arange(len(table))
    starts = run_starts(owners)
    table = _rechecked(table, run_starts(owners[~np.isnan(values)]))
    return Ragged(owners[starts], run_lengths(starts, len(owners)), times, values, table)


def _rechecked(histograms: HistogramRows, series_starts: Numbers) -> HistogramRows:
    """Clear the "no reset" hints that do not hold for a histogram's predecessor, as ``rechecked`` does."""
    parts = []
    is_start = np.zeros(len(histograms), np.bool_)
    is_start[series_starts] = True
    for rows, table in cells_of(histograms).parts():
        if np.count_nonzero(rows[1:] < rows[:-1]):
            rows, table = np.sort(rows), table.take(rows.argsort())  # noqa: PLW2901 - the same, in time order
        is_lower = table.numbers[1:] < table.numbers[:-1]
        is_lower[:, SUM] = False
        is_wrong = np.ones(len(table), np.bool_)
        is_wrong[1:] = (table.hints[:-1] == CounterResetHint.GAUGE.value) | (rows[1:] != rows[:-1] + 1)
        is_wrong[np.flatnonzero(is_lower) // is_lower.shape[1] + 1] = True
        is_wrong &= (table.hints == CounterResetHint.NO_RESET.value) & ~is_start[rows]
        hints = np.where(is_wrong, CounterResetHint.UNKNOWN.value, table.hints)
        parts.append((rows, table.holding(table.numbers, hints)))
    return parts[0][1] if len(parts) == 1 else HistogramCells.of_parts(len(histograms), parts)
