"""Vectorized ``+``, ``-``, ``*`` and ``/`` for native histograms."""

from typing import Final, TypeAlias

import numpy as np

from sextant.metrics.model.histogram_cells import HistogramCells
from sextant.metrics.promql.histograms.vectors import combined, scaled
from sextant.metrics.promql.values.frames import Floats
from sextant.metrics.promql.values.histogram_cells import Cells, has_histogram
from sextant.prometheus.model.histogram import CounterResetHint

_Operand: TypeAlias = tuple[Floats, Cells | None]
_OPERATIONS: Final[dict[str, np.ufunc]] = {"+": np.add, "-": np.subtract, "*": np.multiply, "/": np.divide}


def of_tables(op: str, left: _Operand, right: _Operand) -> HistogramCells:
    """Apply an operator to two vectors' histograms in tables. Other cells, and those with an annotation, stay empty."""
    if op in ("+", "-") and isinstance(left[1], HistogramCells) and isinstance(right[1], HistogramCells):
        return _sums(op, left[1], right[1])
    result = HistogramCells(np.full(len(left[0]), -1), ())
    for (_, histograms), (numbers, others) in {"*": [(left, right), (right, left)], "/": [(left, right)]}.get(op, ()):
        if isinstance(histograms, HistogramCells):
            cells = np.flatnonzero(has_histogram(histograms) & (others is None or ~has_histogram(others)))
            result = result.replaced(cells, scaled(_OPERATIONS[op], histograms[cells], numbers[cells]))
    return result


def _sums(op: str, left: HistogramCells, right: HistogramCells) -> HistogramCells:
    sums, is_reconciled = combined(_OPERATIONS[op], left, right)
    hints = np.stack((left.hints, right.hints))
    has_conflict = (hints == CounterResetHint.RESET.value).any(0) & (hints == CounterResetHint.NO_RESET.value).any(0)
    sums.index[is_reconciled | has_conflict] = -1
    for table in sums.tables if op == "-" else ():
        table.hints[:] = CounterResetHint.GAUGE
    return sums
