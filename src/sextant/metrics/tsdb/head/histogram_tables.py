"""The columnar form of the head's native histograms, built as queries ask for it."""

from collections.abc import Mapping
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.histogram_cells import HistogramRows, chained, rows_of_histograms
from sextant.metrics.tsdb.core.series_set import HistogramFragment, Times
from sextant.prometheus.model.histogram import Histogram


class SeriesTable(NamedTuple):
    """The histograms of one series, each with its position: a timestamp, or a row of a column block."""

    positions: NDArray[np.int64]
    """In ascending order."""
    histograms: list[Histogram]
    table: HistogramRows

    def fragment(self, rows: slice, times: Times) -> HistogramFragment:
        return HistogramFragment(times, self.table.take(rows))


class HistogramTables:
    """A table for each queried series, so that a histogram is converted only once. Any thread may use it."""

    def __init__(self) -> None:
        self._by_series: dict[int, SeriesTable] = {}

    def of(self, series: int, by_position: Mapping[int, Histogram]) -> SeriesTable:
        """Return the table of a series that has the histograms ``by_position``, at least one."""
        snapshot = dict(by_position)  # the writer may be adding to it
        positions = sorted(snapshot)
        histograms = list(map(snapshot.__getitem__, positions))
        cached = self._by_series.get(series)
        if cached is None or cached.histograms != histograms[: len(cached.histograms)]:
            table = rows_of_histograms(histograms)
        elif len(cached.histograms) < len(histograms):
            table = chained([cached.table, rows_of_histograms(histograms[len(cached.histograms) :])])
        else:
            return cached
        series_table = self._by_series[series] = SeriesTable(np.array(positions, np.int64), histograms, table)
        return series_table
