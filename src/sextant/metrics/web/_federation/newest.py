"""Picks the newest sample of each series from the columns of a selection."""

import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np

from sextant.metrics.model.histogram_cells import MixedCells, cells_of
from sextant.metrics.model.histogram_table import FIRST_BUCKET, HistogramTable
from sextant.metrics.model.samples import RaggedGroup, SeriesGroup, is_absent, is_stale
from sextant.metrics.model.storage import ColumnarResult
from sextant.prometheus._columns.columns import pack_histogram
from sextant.prometheus.model.labels import Labels


class Newest(NamedTuple):
    """Some series, with the time and the value of the newest sample of each."""

    labels: Sequence[Labels]
    times: list[int]
    values: list[float | bytes | None]
    """A float, a packed histogram, or None for a series that has ended."""


def newest_of(result: Iterable[SeriesGroup]) -> Iterator[Newest]:
    for group in result.columns() if isinstance(result, ColumnarResult) else result:
        if len(group.times):
            yield _of_ragged(group) if isinstance(group, RaggedGroup) else _of_matrix(group)


def _of_matrix(group: SeriesGroup) -> Newest:
    columns = len(group.times) - 1 - is_absent(group.values)[:, ::-1].argmin(axis=1)
    floats = group.values[np.arange(len(columns)), columns]
    columns[is_absent(floats)] = -1
    values: list[float | bytes | None] = floats.tolist()
    for row in np.flatnonzero((columns < 0) | is_stale(floats)).tolist():
        values[row] = None
    for row, histograms in group.histograms.items():
        if (column := max(histograms, default=-1)) > columns[row]:
            columns[row], values[row] = column, pack_histogram(histograms[column])
    return Newest(group.labels, group.times[columns].tolist(), values)


def _of_ragged(group: RaggedGroup) -> Newest:
    lasts = group.counts.cumsum() - 1
    floats = group.values[lasts]
    histograms: dict[int, bytes] = {}
    if group.table is not None:
        live = np.flatnonzero(~is_stale(floats))
        rows = floats[live].astype(np.intp)
        if isinstance(group.table, MixedCells):
            floats[live] = group.table.floats[rows]
        for cells, table in cells_of(group.table)[rows].parts():
            histograms.update(zip(live[cells].tolist(), _packed(table), strict=True))
    values: list[float | bytes | None] = floats.tolist()
    for series in np.flatnonzero(is_stale(floats)).tolist():
        values[series] = None
    for series, histogram in histograms.items():
        values[series] = histogram
    return Newest(group.labels, group.times[lasts].tolist(), values)


def _packed(table: HistogramTable) -> list[bytes]:
    """Pack each row with all of the table's buckets, including those that are empty."""
    schema, zero_threshold, bounds = table.schema
    indexes = table.positive + table.negative
    lengths = len(bounds), len(table.positive), len(table.negative)
    shared = struct.pack(f"<d4q{len(bounds)}d{len(indexes)}q", zero_threshold, schema, *lengths, *bounds, *indexes)
    layouts = np.broadcast_to(np.frombuffer(shared, np.uint8), (len(table), len(shared)))
    totals, counts = np.hsplit(np.ascontiguousarray(table.numbers, "<f8").view(np.uint8), [8 * FIRST_BUCKET])
    return [row.tobytes() for row in np.column_stack((table.hints.astype(np.uint8), totals, layouts, counts))]
