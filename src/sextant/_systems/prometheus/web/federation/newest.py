"""Picks the newest sample of each series from the columns of a selection."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np

from sextant._shared.promlib.columns.columns import pack_histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.histogram_cells import MixedCells, cells_of
from sextant._systems.prometheus.model.samples import RaggedGroup, SeriesGroup, is_absent, is_stale
from sextant._systems.prometheus.model.storage import ColumnarResult
from sextant._systems.prometheus.tsdb.packed.tables import packed_rows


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
            histograms.update(zip(live[cells].tolist(), packed_rows(table), strict=True))
    values: list[float | bytes | None] = floats.tolist()
    for series in np.flatnonzero(is_stale(floats)).tolist():
        values[series] = None
    for series, histogram in histograms.items():
        values[series] = histogram
    return Newest(group.labels, group.times[lasts].tolist(), values)
