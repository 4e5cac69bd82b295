"""The columnar form of the head's native histograms, built as queries ask for it."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.histogram_table import BucketSchema, HistogramTable, widened
from sextant.metrics.tsdb.core.series_set import HistogramFragment, Times
from sextant.prometheus.model.histogram import CUSTOM_BUCKETS, Histogram

_BUCKETS_AT_ONCE: Final = 8
"""Tables get columns for this many adjacent buckets at once, so that they seldom grow and similar series are alike."""


class SeriesTable(NamedTuple):
    """A series' histograms of one bucket schema, each with its position: a timestamp, or a row of a column block."""

    positions: NDArray[np.int64]
    """In ascending order."""
    histograms: list[Histogram]
    table: HistogramTable

    def rows(self, start: int, stop: int) -> slice | None:
        """Return the rows whose positions are from ``start`` up to ``stop``, or None if there are none."""
        positions = self.positions.data
        first, end = bisect_left(positions, start), bisect_left(positions, stop)
        return slice(first, end) if first < end else None

    def fragment(self, rows: slice, times: Times) -> HistogramFragment:
        return HistogramFragment(times, self.table.take(rows))


class HistogramTables:
    """The tables of each queried series, so that a histogram is converted only once. Any thread may use it."""

    def __init__(self) -> None:
        self._by_series: dict[int, tuple[list[Histogram], Sequence[SeriesTable]]] = {}
        """The converted histograms in the order of their arrival, and their tables."""

    def by_schema(self, series: int, by_position: Mapping[int, Histogram]) -> Sequence[SeriesTable]:
        """Return the tables of a series that has the histograms ``by_position``, from which none is ever removed."""
        histograms = list(by_position.values())  # the writer may be adding to it
        converted, tables = self._by_series.get(series) or ([], ())
        if histograms == converted:
            return tables
        if histograms[: len(converted)] != converted:
            converted, tables = [], ()
        added: dict[BucketSchema, dict[int, Histogram]] = {}
        for position, histogram in zip(list(by_position)[len(converted) :], histograms[len(converted) :], strict=False):
            added.setdefault(BucketSchema.of(histogram), {})[position] = histogram
        known = {table.table.schema: table for table in tables}
        tables = list((known | {schema: _extended(known.get(schema), own) for schema, own in added.items()}).values())
        self._by_series[series] = histograms, tables
        return tables


def _extended(known: SeriesTable | None, added: dict[int, Histogram]) -> SeriesTable:
    if known is not None and min(added) < known.positions.item(-1):  # a late sample
        return _extended(None, dict(zip(known.positions.tolist(), known.histograms, strict=True)) | added)
    positions = sorted(added)
    histograms = [added[position] for position in positions]
    size = 1 if histograms[0].schema == CUSTOM_BUCKETS else _BUCKETS_AT_ONCE
    positive = _buckets(known.table.positive if known else (), [histogram.positive for histogram in histograms], size)
    negative = _buckets(known.table.negative if known else (), [histogram.negative for histogram in histograms], size)
    table = HistogramTable.with_buckets(histograms, positive, negative)
    if known is None:
        return SeriesTable(np.array(positions, np.int64), histograms, table)
    table = widened([known.table, table], positive, negative)
    return SeriesTable(np.concatenate((known.positions, positions)), known.histograms + histograms, table)


def _buckets(known: tuple[int, ...], sides: list[Mapping[int, float]], size: int) -> tuple[int, ...]:
    """Return the bucket indexes ``known`` and those of ``sides``, in aligned runs of ``size``."""
    starts = {index - index % size for index in set().union(*sides).difference(known)}
    return tuple(sorted(set(known).union(*(range(start, start + size) for start in starts)))) if starts else known
