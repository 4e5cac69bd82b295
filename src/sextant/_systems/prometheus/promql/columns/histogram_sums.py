"""Vectorized sums and means of groups of native histograms, over series or over time."""

import numpy as np

from sextant._shared.promlib.model.histogram import CounterResetHint
from sextant._systems.prometheus.model.histogram_cells import HistogramCells
from sextant._systems.prometheus.promql.histograms.vectors import combined_hints
from sextant._systems.prometheus.promql.summation.histograms import HistogramSummation
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.values.annotations import Annotations, reconciled_bounds, reset_conflict
from sextant._systems.prometheus.promql.values.frames import Ints


def histogram_sums(
    terms: HistogramCells, sizes: Ints, notes: Annotations, span: Span, *, is_mean: bool
) -> HistogramCells:
    """Return the sum or mean of each group. ``terms`` has the groups one after another, with ``sizes`` of at least 1.

    A group with both exponential and custom buckets gives an empty cell.
    """
    hints, group_starts = terms.hints, sizes.cumsum() - sizes
    sum_hints = combined_hints(np.minimum.reduceat(hints, group_starts), np.maximum.reduceat(hints, group_starts))
    summation = HistogramSummation(terms, sizes, is_mean=is_mean)
    sums = HistogramCells.of_parts(len(sizes), summation.results(sum_hints))
    has_reset, has_no_reset = (
        np.logical_or.reduceat(hints == hint.value, group_starts)
        for hint in (CounterResetHint.RESET, CounterResetHint.NO_RESET)
    )
    if np.count_nonzero(has_reset & has_no_reset & (sums.index >= 0)):
        notes.warn(reset_conflict("aggregation"), span)
    if np.count_nonzero(summation.is_reconciled & (sums.index >= 0)):
        notes.info(reconciled_bounds("aggregation"), span)
    return sums
