"""Vectorized binary operators for native histograms."""

from typing import Final, NamedTuple

import numpy as np

from sextant._shared.promlib.model.histogram import CounterResetHint
from sextant._systems.prometheus.model.histogram_cells import HistogramCells
from sextant._systems.prometheus.promql.columns.slices import BATCH_CELLS
from sextant._systems.prometheus.promql.histograms.trimming import trimmed_table
from sextant._systems.prometheus.promql.histograms.vectors import are_same, combined, scaled
from sextant._systems.prometheus.promql.values.frames import Bools, Floats
from sextant._systems.prometheus.promql.values.histogram_cells import Cells, has_histogram

type _Operand = tuple[Floats, Cells | None]
_OPERATIONS: Final[dict[str, np.ufunc]] = {"+": np.add, "-": np.subtract, "*": np.multiply, "/": np.divide}


def of_tables(op: str, left: _Operand, right: _Operand) -> HistogramCells:
    """Apply an operator to two vectors' histograms in tables. Other cells, and those with an annotation, stay empty."""
    result = HistogramCells(np.full(len(left[0]), -1), ())
    if isinstance(left[1], HistogramCells) and isinstance(right[1], HistogramCells):
        if op in ("+", "-"):
            sums = operator_sums(op, left[1], right[1])
            sums.cells.index[sums.is_reconciled] = -1
            return sums.cells
        if op in ("==", "!="):
            holds = has_histogram(right[1]) & (are_same(left[1], right[1]) == (op == "=="))
            return left[1][holds].spread(holds)
    if op in ("</", ">/") and isinstance(left[1], HistogramCells):
        parts = left[1].by_table(has_histogram(left[1]) & (right[1] is None or ~has_histogram(right[1])), BATCH_CELLS)
        trimmed = ((cells, trimmed_table(table, right[0][cells], keeps_lower=op == "</")) for cells, table in parts)
        return HistogramCells.of_parts(len(result), trimmed)
    for (_, histograms), (numbers, others) in {"*": [(left, right), (right, left)], "/": [(left, right)]}.get(op, ()):
        if isinstance(histograms, HistogramCells):
            cells = np.flatnonzero(has_histogram(histograms) & (others is None or ~has_histogram(others)))
            result = result.replaced(cells, scaled(_OPERATIONS[op], histograms[cells], numbers[cells]))
    return result


class OperatorSums(NamedTuple):
    """The results of ``+`` or ``-``, and masks of the pairs that get each annotation."""

    cells: HistogramCells
    is_reconciled: Bools
    has_conflict: Bools
    is_incompatible: Bools


def operator_sums(op: str, left: HistogramCells, right: HistogramCells) -> OperatorSums:
    """Apply ``+`` or ``-``. A pair has no result if its reset hints conflict or its buckets are incompatible."""
    sums, is_reconciled = combined(_OPERATIONS[op], left, right)
    hints = np.stack((left.hints, right.hints))
    has_conflict = (hints == CounterResetHint.RESET.value).any(0) & (hints == CounterResetHint.NO_RESET.value).any(0)
    is_incompatible = has_histogram(left) & has_histogram(right) & ~has_histogram(sums)
    sums.index[has_conflict] = -1
    for table in sums.tables if op == "-" else ():
        table.hints[:] = CounterResetHint.GAUGE
    return OperatorSums(sums, is_reconciled & ~has_conflict, has_conflict & ~is_incompatible, is_incompatible)
