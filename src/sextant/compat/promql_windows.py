"""Earlier releases' special cases of PromQL's range functions, in terms of the general ones."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.histogram_cells import HistogramCells, cells_of
from sextant.metrics.model.histogram_table import HistogramTable
from sextant.metrics.model.samples import SeriesGroup
from sextant.metrics.promql.columns.histogram_sums import histogram_sums
from sextant.metrics.promql.columns.histogram_windows import HistogramWindows
from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.evaluation import ranges, selectors
from sextant.metrics.promql.histograms.layouts import ignored_columns
from sextant.metrics.promql.histograms.vectors import only_totals
from sextant.metrics.promql.values.annotations import Annotations
from sextant.metrics.promql.values.frames import Bools, Floats, Frame, Ints
from sextant.metrics.promql.values.grouping import Groups
from sextant.metrics.promql.values.samples import read
from sextant.metrics.tsdb.head.column_block import ColumnBlock
from sextant.metrics.tsdb.head.histogram_tables import HistogramTables, SeriesTable
from sextant.prometheus.model.histogram import CounterResetHint, Histogram

RATES: Final = frozenset(("rate", "increase", "irate"))
MAX_STEPS: Final = 2500


def last_values(matrix: SeriesGroup, moments: Ints, lookback: int) -> Frame | None:
    return selectors.last_values(read([matrix], keeps_stale=True), moments, lookback)


@np.errstate(all="ignore")
def rates(name: str, matrix: SeriesGroup, moments: Ints, length: int) -> Frame | None:
    windows = ranges.Range(moments, length, moments, 0, "", (0, 0), lambda: None)
    return ranges.apply(name, read([matrix], keeps_stale=False), windows, Annotations())


def picked(source: NDArray[Any], positions: Ints) -> NDArray[Any]:
    return np.take_along_axis(source, positions.clip(0, source.shape[1] - 1), axis=1)


def walk(self: ColumnWindows) -> Iterator[tuple[Bools, Floats, Floats]]:
    """Yield the n-th sample of all windows: a presence mask, the seconds since the first sample, and the values."""
    start = self.at(self.block.times, self.first)
    for place in range(int(self.counts.max(initial=0))):
        seconds = (self.at(self.block.times, self.first + place) - start) / 1000
        yield place < self.counts, seconds, self.at(self.block.values, self.first + place)


@np.errstate(all="ignore")
def increases(windows: ColumnWindows, table: HistogramTable, seconds: float) -> tuple[Bools, HistogramTable]:
    """Return a mask of the windows that have an ``increase``, and those increases divided by ``seconds``."""
    frame = HistogramWindows(windows, 2, Annotations(), (0, 0)).increase(is_rate=False)
    assert isinstance(frame.histograms, HistogramCells)
    cells = frame.histograms[frame.present].compacted()
    found = (*cells.tables, table)[0].take(cells.index)
    return frame.present, found.holding(found.numbers / seconds, found.hints)


class GroupSums(NamedTuple):
    """The sum or mean of each group of histograms, and whether the reset hints in some group contradict each other."""

    table: HistogramTable
    has_conflict: bool


def group_sums(table: HistogramTable, groups: Groups, *, is_mean: bool) -> GroupSums:
    sums = histogram_sums(cells_of(table)[groups.order], groups.sizes, Annotations(), (0, 0), is_mean=is_mean)
    has_conflict = groups.any(table.hints == CounterResetHint.RESET) & groups.any(
        table.hints == CounterResetHint.NO_RESET
    )
    return GroupSums(sums.tables[0], bool(has_conflict.any()))


def irregular_rows(table: HistogramTable) -> Bools:
    """Return a mask of the histograms with a number that is not finite, or that addition ignores."""
    found: Bools = ~np.isfinite(table.numbers.sum(axis=1)) | table.numbers[:, ignored_columns(table)].any(axis=1)
    return found


def totals_only(table: HistogramTable, series_starts: Ints) -> HistogramTable:
    return only_totals(cells_of(table), series_starts).tables[0]


def series_table(self: HistogramTables, series: int, by_position: Mapping[int, Histogram]) -> SeriesTable:
    return _united(self.by_schema(series, by_position))


def histogram_table(self: ColumnBlock, column: int) -> SeriesTable | None:
    return _united(tables) if (tables := self.histogram_tables(column)) else None


def _united(tables: Sequence[SeriesTable]) -> SeriesTable:
    """Return all histograms of a series. They have no table if their bucket schemas differ."""
    if len(tables) == 1:
        return tables[0]
    pairs = sorted(pair for table in tables for pair in zip(table.positions.tolist(), table.histograms, strict=True))
    positions, histograms = zip(*pairs, strict=True)
    return SeriesTable(np.array(positions), list(histograms), cast("HistogramTable", None))
