"""Vectorized range functions of native histograms, whose bucket schema may change at any sample."""

from collections.abc import Callable
from functools import partial
from typing import Final

import numpy as np

from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint
from sextant._systems.prometheus.model.arrays import ranges
from sextant._systems.prometheus.model.histogram_cells import HistogramCells, MixedCells, Part, cells_of
from sextant._systems.prometheus.model.histogram_table import FIRST_BUCKET, HistogramTable
from sextant._systems.prometheus.promql.columns.histogram_sums import histogram_sums
from sextant._systems.prometheus.promql.columns.rates import extrapolation_factors
from sextant._systems.prometheus.promql.columns.windows import ColumnWindows, metric_names
from sextant._systems.prometheus.promql.histograms import vectors
from sextant._systems.prometheus.promql.histograms.layouts import with_schema
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.values.annotations import (
    Annotations,
    mixed_schemas,
    not_a_counter,
    not_a_gauge,
    reconciled_bounds,
)
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Frame, Ints

_TERMS_AT_ONCE: Final = 1 << 18


class HistogramWindows:
    """The windows of a block of histograms that have at least ``min_count`` samples, as one vector.

    The block's table must have just the block's samples. Each method evaluates a range function. Only ``resets`` and
    ``changes`` accept windows with floats.
    """

    def __init__(self, windows: ColumnWindows, min_count: int, notes: Annotations, span: Span) -> None:
        block = windows.block
        assert block.table is not None
        self._windows, self._notes, self._span = windows, notes, span
        self._samples, self._series_starts = cells_of(block.table), block.values[:, 0].astype(np.intp)
        self._present = windows.has(min_count)
        offsets = self._series_starts[:, np.newaxis]
        self._first, self._last = (offsets + windows.first)[self._present], (offsets + windows.last)[self._present]
        self._is_gauge: Bools = self._samples.hints == CounterResetHint.GAUGE.value

    def increase(self, *, is_rate: bool) -> Frame:
        samples, first, last = self._samples, self._first, self._last
        is_reset = vectors.resets(samples, self._series_starts)
        # A reset right after a window's first sample makes that sample irrelevant.
        base = first + is_reset[first + 1]
        change = self._difference(self._coarsest(base), _emptied(samples[base], base > first))
        if len(resets := is_reset.nonzero()[0]):
            inside = resets.searchsorted(base, side="right"), resets.searchsorted(last, side="right")
            change = self._noted(vectors.accumulated(change, samples[resets - 1], *inside), "addition")
        if np.count_nonzero(self._is_gauge):
            is_custom = vectors.schemas_of(samples) == CUSTOM_BUCKETS
            at_ends = (self._is_gauge[first] | self._is_gauge[last]) & (is_custom[base] != is_custom[last])
            self._warn(not_a_counter, np.where(change.index < 0, at_ends, self._count(self._is_gauge, first) > 0))
        begin, growth = np.zeros((2, *self._present.shape))
        begin[self._present], growth[self._present] = vectors.counts_of(samples[first]), vectors.counts_of(change)
        factors = extrapolation_factors(self._windows, begin, growth) / (self._windows.length / 1000 if is_rate else 1)
        return self._gauges(np.multiply, change, factors)

    def delta(self) -> Frame:
        change = self._difference(self._coarsest(None), self._samples[self._first])
        self._warn(not_a_gauge, (change.index >= 0) & ~(self._is_gauge[self._first] & self._is_gauge[self._last]))
        return self._gauges(np.multiply, change, extrapolation_factors(self._windows, None, np.zeros(0)))

    def irate(self) -> Frame:
        samples, last, windows = self._samples, self._last, self._windows
        self._warn(not_a_counter, self._is_gauge[last] | self._is_gauge[last - 1])
        is_reset = vectors.resets(samples, self._series_starts)[last]
        change = self._difference(samples[last], _emptied(samples[last - 1 + is_reset], is_reset))
        interval = windows.at(windows.block.times, windows.last) - windows.at(windows.block.times, windows.last - 1)
        return self._gauges(np.divide, change, interval / 1000)

    def idelta(self) -> Frame:
        last = self._last
        self._warn(not_a_gauge, ~(self._is_gauge[last] & self._is_gauge[last - 1]))
        return self._gauges(np.multiply, self._difference(self._samples[last], self._samples[last - 1]), np.ones(1))

    def total(self, *, is_mean: bool) -> Frame:
        counts = self._last + 1 - self._first
        size = max(_TERMS_AT_ONCE // int(counts.max(initial=1)), 1)
        parts: list[Part] = []
        for start in range(0, len(counts), size):
            firsts, sizes = self._first[start : start + size], counts[start : start + size]
            terms = self._samples[ranges(firsts, sizes)]
            sums = histogram_sums(terms, sizes, self._notes, self._span, is_mean=is_mean)
            parts += [(cells + start, table) for cells, table in sums.parts()]
        return self._frame(HistogramCells.of_parts(len(counts), parts))

    def resets(self) -> Frame:
        is_reset = vectors.resets(self._samples, self._series_starts)
        return self._counted(self._with_floats(is_reset, np.less))

    def changes(self) -> Frame:
        is_change = np.concatenate(([False], ~vectors.are_same(self._samples[1:], self._samples[:-1])))
        return self._counted(self._with_floats(is_change, _differ))

    def _with_floats(self, is_marked: Bools, compare: Callable[[Floats, Floats], Bools]) -> Bools:
        """Also mark each change of the sample type, and the floats for which ``compare`` with the one before holds."""
        if isinstance(self._samples, MixedCells):
            floats, is_float = self._samples.floats, self._samples.index < 0
            is_marked[1:] = np.where(is_float[1:], compare(floats[1:], floats[:-1]), is_marked[1:])
            is_marked[1:] |= is_float[1:] != is_float[:-1]
        return is_marked

    def _count(self, is_marked: Bools, first: Ints) -> Ints:
        """Count the marked samples from ``first`` to the end of each window."""
        marked = is_marked.nonzero()[0]
        return marked.searchsorted(self._last, side="right") - marked.searchsorted(first)

    def _counted(self, is_marked: Bools) -> Frame:
        block, values = self._windows.block, np.zeros(self._present.shape)
        values[self._present] = self._count(is_marked, self._first + 1)
        return Frame(block.labels, values, self._present, None, block.drops_name)

    def _coarsest(self, since: Ints | None) -> HistogramCells:
        """Return each window's last histogram in the lowest resolution from the sample ``since`` on, or of both ends.

        A cell is empty if these samples have both exponential and custom buckets.
        """
        lasts, used = self._samples[self._last], sorted({table.schema.schema for table in self._samples.tables})
        if len(used) == 1:
            return lasts
        schemas = vectors.schemas_of(self._samples)
        own = schemas[self._last]
        lowest, highest = own.copy(), own.copy()
        for schema in used:
            is_used = schemas[self._first] == schema if since is None else self._count(schemas == schema, since) > 0
            np.minimum(lowest, schema, out=lowest, where=is_used)
            np.maximum(highest, schema, out=highest, where=is_used)
        is_changed = (lowest != own) | ((own == CUSTOM_BUCKETS) & (highest != own))
        if not np.count_nonzero(is_changed):
            return lasts
        parts: list[Part] = [
            (cells, with_schema(table, schema))
            for schema in set(lowest[is_changed].tolist()) - {CUSTOM_BUCKETS}
            for cells, table in lasts.by_table(is_changed & (lowest == schema))
        ]
        return lasts.replaced(is_changed.nonzero()[0], HistogramCells.of_parts(len(lasts), parts)[is_changed])

    def _difference(self, left: HistogramCells, right: HistogramCells) -> HistogramCells:
        return self._noted(vectors.combined(np.subtract, left, right), "subtraction")

    def _noted(self, sums: vectors.Sums, operation: str) -> HistogramCells:
        if np.count_nonzero(sums.is_reconciled):
            self._notes.info(reconciled_bounds(operation), self._span)
        return sums.cells

    def _warn(self, text: Callable[[str], str], is_affected: Bools) -> None:
        if np.count_nonzero(is_affected):
            for metric in metric_names(self._windows.block, self._present.nonzero()[0][is_affected]):
                self._notes.warn(text(metric), self._span)

    def _gauges(self, operation: np.ufunc, change: HistogramCells, factors: Floats) -> Frame:
        """Scale ``change``, whose tables nothing else uses, in place."""
        by_row = np.ones(sum(map(len, change.tables)) + 1)  # the last is for the empty cells
        by_row[change.index] = np.broadcast_to(factors, self._present.shape)[self._present]
        for table in change.tables:
            operation(table.numbers, by_row[: len(table), np.newaxis], out=table.numbers)
            table.hints.fill(CounterResetHint.GAUGE)
            by_row = by_row[len(table) :]
        return self._frame(change)

    def _frame(self, results: HistogramCells) -> Frame:
        self._warn(mixed_schemas, results.index < 0)
        block, cells = self._windows.block, results.spread(self._present)
        return Frame(block.labels, np.zeros(self._present.shape), cells.index >= 0, cells, block.drops_name)


def _differ(after: Floats, before: Floats) -> Bools:
    is_different: Bools = (after != before) & ~(np.isnan(after) & np.isnan(before))
    return is_different


def _emptied(histograms: HistogramCells, mask: Bools) -> HistogramCells:
    """Replace some histograms by ones that have the same resolution or custom bounds, but no observations."""
    if not np.count_nonzero(mask):
        return histograms
    numbers, hints = np.zeros((1, FIRST_BUCKET)), np.zeros(1, np.uint8)
    schemas = [table.schema._replace(zero_threshold=0.0) for table in histograms.tables]
    empty = tuple(HistogramTable(schema, (), (), numbers, hints) for schema in schemas)
    return histograms.replaced(mask.nonzero()[0], HistogramCells(histograms[mask].locations()[0], empty))


HISTOGRAM_FUNCTIONS: Final[dict[str, tuple[int, Callable[[HistogramWindows], Frame]]]] = {
    "avg_over_time": (1, partial(HistogramWindows.total, is_mean=True)),
    "changes": (1, HistogramWindows.changes),
    "delta": (2, HistogramWindows.delta),
    "idelta": (2, HistogramWindows.idelta),
    "increase": (2, partial(HistogramWindows.increase, is_rate=False)),
    "irate": (2, HistogramWindows.irate),
    "rate": (2, partial(HistogramWindows.increase, is_rate=True)),
    "resets": (1, HistogramWindows.resets),
    "sum_over_time": (1, partial(HistogramWindows.total, is_mean=False)),
}
"""The range functions that look into histograms, each with the number of samples that it needs."""
