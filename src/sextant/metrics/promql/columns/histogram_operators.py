"""Vectorized ``+``, ``-``, ``*`` and ``/`` for native histograms."""

from typing import Final, TypeAlias

import numpy as np

from sextant.metrics.model.histogram_cells import HistogramCells
from sextant.metrics.promql.histograms.vectors import combined, scaled
from sextant.metrics.promql.values.frames import Bools, Floats
from sextant.metrics.promql.values.histogram_cells import Cells
from sextant.prometheus.model.histogram import CounterResetHint

_Operand: TypeAlias = tuple[Floats, Cells | None]
_OPERATIONS: Final[dict[str, np.ufunc]] = {"+": np.add, "-": np.subtract, "*": np.multiply, "/": np.divide}


def of_tables(op: str, left: _Operand, right: _Operand, present: Bools) -> HistogramCells:
    """Apply an operator to the histograms in tables. Other cells, and those that need an annotation, stay empty."""
    (_, histograms), (numbers, others) = (right, left) if op == "*" and left[1] is None else (left, right)
    if isinstance(histograms, HistogramCells):
        wanted = present & (histograms.index >= 0)
        if op in ("*", "/") and others is None:
            factors = np.broadcast_to(numbers, wanted.shape)[wanted]
            return scaled(_OPERATIONS[op], histograms[wanted], factors).spread(wanted)
        if op in ("+", "-") and isinstance(others, HistogramCells):
            return _sums(op, histograms[wanted], others[wanted]).spread(wanted)
    return HistogramCells(np.full(present.shape, -1), ())


def _sums(op: str, left: HistogramCells, right: HistogramCells) -> HistogramCells:
    sums, is_reconciled = combined(_OPERATIONS[op], left, right)
    hints = np.stack((left.hints, right.hints))
    has_conflict = (hints == CounterResetHint.RESET.value).any(0) & (hints == CounterResetHint.NO_RESET.value).any(0)
    sums.index[is_reconciled | has_conflict] = -1
    for table in sums.tables if op == "-" else ():
        table.hints[:] = CounterResetHint.GAUGE
    return sums
