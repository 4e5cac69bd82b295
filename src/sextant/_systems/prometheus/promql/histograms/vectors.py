"""Arithmetic and counter reset detection for vectors of native histograms, cell by cell as in ``arithmetic``.

The work is done once for each pair of bucket schemas that meet, so unusual histograms do not slow the others.
"""

from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import CounterResetHint
from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.model.histogram_cells import HistogramCells, Part
from sextant._systems.prometheus.model.histogram_table import COUNT, FIRST_BUCKET, SUM, ZERO_COUNT, HistogramTable
from sextant._systems.prometheus.promql.histograms.layouts import aligned, outside_zero, same_columns, with_wider_zero


class Sums(NamedTuple):
    """Sums or differences of histograms. A cell is empty where exponential and custom buckets met."""

    cells: HistogramCells
    is_reconciled: NDArray[np.bool_]
    """Where custom bounds differed, so that the result uses their intersection."""


def _pairs(
    left: HistogramCells, right: HistogramCells
) -> Iterator[tuple[NDArray[np.intp], HistogramTable, HistogramTable]]:
    """Yield the cells that both vectors fill, grouped by their tables, with copies of their histograms."""
    (left_tables, left_rows), (right_tables, right_rows) = left.locations(), right.locations()
    keys = left_tables * len(right.tables) + right_tables
    filled = (np.minimum(left_tables, right_tables) >= 0).nonzero()[0]
    order = filled[keys[filled].argsort(kind="stable")]
    for start, end in pairwise([*run_starts(keys[order]).tolist(), len(order)]):
        cells = order[start:end]
        first, second = left_tables[cells[0]], right_tables[cells[0]]
        yield cells, left.tables[first].take(left_rows[cells]), right.tables[second].take(right_rows[cells])


def combined(operation: np.ufunc, left: HistogramCells, right: HistogramCells) -> Sums:
    """Apply ``np.add`` or ``np.subtract`` to two vectors."""
    parts: list[Part] = []
    is_reconciled = np.zeros(len(left), np.bool_)
    for pair in _pairs(left, right):
        for cells, one, other in aligned(*pair):
            hints = combined_hints(np.minimum(one.hints, other.hints), np.maximum(one.hints, other.hints))
            parts.append((cells, one.holding(operation(one.numbers, other.numbers, out=one.numbers), hints)))
            is_reconciled[cells] = pair[1].schema.custom_values != pair[2].schema.custom_values
    return Sums(HistogramCells.of_parts(len(left), parts), is_reconciled)


def combined_hints(lowest: NDArray[np.uint8], highest: NDArray[np.uint8]) -> NDArray[np.uint8]:
    """Return the counter reset hints of sums, given the lowest and highest hint among the terms of each."""
    is_agreed = (lowest == highest) | (highest == CounterResetHint.GAUGE.value)
    return np.where(is_agreed, highest, CounterResetHint.UNKNOWN.value)


def accumulated(start: HistogramCells, terms: HistogramCells, firsts: NDArray[np.intp], ends: NDArray[np.intp]) -> Sums:
    """Add to each cell of ``start`` the ``terms`` from its item of ``firsts`` up to that of ``ends``, in order."""
    is_reconciled = np.zeros(len(start), np.bool_)
    affected = (firsts < ends).nonzero()[0]
    if not len(affected):
        return Sums(start, is_reconciled)
    finished: list[Part] = []
    pending, totals, positions = affected, start[affected], firsts[affected]
    while len(pending):
        totals, was_reconciled = combined(np.add, totals, terms[positions])
        is_reconciled[pending] |= was_reconciled
        goes_on = positions + 1 < ends[pending]
        if not np.count_nonzero(goes_on) and len(pending) == len(affected):
            return Sums(start.replaced(affected, totals), is_reconciled)
        finished += [(pending[cells], table) for cells, table in totals.by_table(~goes_on)]
        pending, totals, positions = pending[goes_on], totals[goes_on], positions[goes_on] + 1
    return Sums(start.replaced(affected, HistogramCells.of_parts(len(start), finished)[affected]), is_reconciled)


def scaled(operation: np.ufunc, histograms: HistogramCells, factors: NDArray[np.float64]) -> HistogramCells:
    """Apply ``np.multiply`` or ``np.divide`` to a vector and numbers. Division by zero removes all buckets."""
    parts: list[Part] = []
    for cells, table in histograms.parts():
        own = factors[cells]
        numbers = operation(table.numbers, own[:, np.newaxis])
        if np.count_nonzero(operation(0.0, own)):  # an absent bucket would become NaN
            is_removed = (table.numbers[:, FIRST_BUCKET:] == 0) | (own == 0)[:, np.newaxis]
            numbers[:, FIRST_BUCKET:][is_removed] = 0.0
        hints = np.where(own < 0, CounterResetHint.GAUGE.value, table.hints)
        parts.append((cells, table.holding(numbers, hints)))
    return HistogramCells.of_parts(len(histograms), parts)


def resets(histograms: HistogramCells, series_starts: NDArray[np.intp]) -> NDArray[np.bool_]:
    """Return a mask of the histograms that follow a counter reset. Those at ``series_starts`` follow nothing."""
    previous = np.roll(histograms.index, 1)
    previous[series_starts] = -1
    return resets_since(histograms, HistogramCells(previous, histograms.tables))


def resets_since(current: HistogramCells, previous: HistogramCells) -> NDArray[np.bool_]:
    """Return where a counter was reset between two vectors. It is false where a cell is empty."""
    hints = np.where(previous.index < 0, CounterResetHint.NO_RESET.value, current.hints)
    is_reset: NDArray[np.bool_] = hints == CounterResetHint.RESET.value
    if len(unsure := (~is_reset & (hints != CounterResetHint.NO_RESET.value)).nonzero()[0]):
        for cells, after, before in _pairs(current[unsure], previous[unsure]):
            is_reset[unsure[cells]] = _is_reset(after, before)
    return is_reset


def _is_reset(current: HistogramTable, previous: HistogramTable) -> NDArray[np.bool_]:
    if current.schema == previous.schema:
        return _is_lower(*same_columns(current, outside_zero(previous)))
    is_reset = np.ones(len(current), np.bool_)
    schema, threshold, _ = current.schema
    if schema > previous.schema.schema or threshold < previous.schema.zero_threshold:
        return is_reset
    for rows, wider in with_wider_zero(previous, threshold):
        if wider.schema.zero_threshold == threshold:
            for cells, after, before in aligned(rows, current.take(rows), wider):
                is_reset[cells] = _is_lower(after, before)
    return is_reset


def _is_lower(current: HistogramTable, previous: HistogramTable) -> NDArray[np.bool_]:
    is_lower = current.numbers < previous.numbers
    is_lower[:, SUM] = False
    return np.asarray(is_lower.any(axis=1))


def are_same(left: HistogramCells, right: HistogramCells) -> NDArray[np.bool_]:
    """Return where two vectors hold the same data, ignoring reset hints. NaNs are compared by their bits."""
    is_same = np.zeros(len(left), np.bool_)
    for cells, one, other in _pairs(left, right):
        if one.schema == other.schema:
            first, second = (table.numbers for table in same_columns(one, other))
            is_equal = first.view(np.int64) == second.view(np.int64)
            is_equal[:, FIRST_BUCKET:] |= first[:, FIRST_BUCKET:] == second[:, FIRST_BUCKET:]  # -0 is absent, too
            is_same[cells] = is_equal.all(axis=1)
    return is_same


def counts_of(histograms: HistogramCells) -> NDArray[np.float64]:
    return histograms.each(lambda table: table.numbers[:, COUNT]).astype(np.float64, copy=False)


def schemas_of(histograms: HistogramCells) -> NDArray[np.int64]:
    return histograms.each(lambda table: np.full(len(table), table.schema.schema))


def only_totals(histograms: HistogramCells, series_starts: NDArray[np.intp]) -> HistogramCells:
    """Drop all but the count and sum of histograms, after detecting counter resets by their buckets."""
    hints = histograms.hints
    is_unknown = hints == CounterResetHint.UNKNOWN.value
    is_unknown[series_starts] = False
    if np.count_nonzero(is_unknown):
        is_reset = resets(histograms, series_starts)[is_unknown]
        hints[is_unknown] = np.where(is_reset, CounterResetHint.RESET, CounterResetHint.NO_RESET)
    parts: list[Part] = []
    for cells, table in histograms.parts():
        numbers = table.numbers[:, :FIRST_BUCKET].copy()
        numbers[:, ZERO_COUNT] = 0
        schema = table.schema._replace(zero_threshold=0.0, custom_values=())
        parts.append((cells, HistogramTable(schema, (), (), numbers, hints[cells])))
    return HistogramCells.of_parts(len(histograms), parts)
