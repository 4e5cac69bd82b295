"""Vectorized sums and means of groups of native histograms, over series or over time."""

import numpy as np

from sextant.metrics.model.arrays import run_lengths, run_starts
from sextant.metrics.model.histogram_cells import HistogramCells, Part
from sextant.metrics.model.histogram_table import HistogramTable
from sextant.metrics.promql.columns.slices import in_batches, kahan_quotients
from sextant.metrics.promql.histograms.layouts import ignored_columns
from sextant.metrics.promql.histograms.vectors import accumulated, combined_hints
from sextant.metrics.promql.syntax.ast import Span
from sextant.metrics.promql.values.annotations import Annotations, reconciled_bounds, reset_conflict
from sextant.metrics.promql.values.frames import Floats, Ints
from sextant.prometheus.model.histogram import CounterResetHint


def histogram_sums(
    terms: HistogramCells, sizes: Ints, notes: Annotations, span: Span, *, is_mean: bool
) -> HistogramCells:
    """Return the sum or mean of each group. ``terms`` has the groups one after another, with ``sizes`` of at least 1.

    Consecutive terms from one table are added with Kahan summation, and then these partial sums. A group with both
    exponential and custom buckets gives an empty cell.
    """
    (tables, rows), hints = terms.locations(), terms.hints
    groups, group_starts = np.arange(len(sizes)).repeat(sizes), sizes.cumsum() - sizes
    starts = run_starts(groups * len(terms.tables) + tables)
    lengths, divisors = run_lengths(starts, len(terms)), sizes[groups[starts]] if is_mean else np.ones_like(starts)
    run_hints = combined_hints(np.minimum.reduceat(hints, starts), np.maximum.reduceat(hints, starts))
    parts: list[Part] = []
    for number, table in enumerate(terms.tables):
        if len(runs := (tables[starts] == number).nonzero()[0]):
            numbers = _run_sums(table, rows, starts[runs], lengths[runs], divisors[runs])
            parts.append((runs, table.holding(numbers, run_hints[runs])))
    partial, firsts = HistogramCells.of_parts(len(starts), parts), starts.searchsorted(group_starts)
    sums, is_reconciled = accumulated(partial[firsts], partial, firsts + 1, starts.searchsorted(group_starts + sizes))
    has_reset, has_no_reset = (
        np.logical_or.reduceat(hints == hint.value, group_starts)
        for hint in (CounterResetHint.RESET, CounterResetHint.NO_RESET)
    )
    if np.count_nonzero(has_reset & has_no_reset & (sums.index >= 0)):
        notes.warn(reset_conflict("aggregation"), span)
    if np.count_nonzero(is_reconciled & (sums.index >= 0)):
        notes.info(reconciled_bounds("aggregation"), span)
    return sums


def _run_sums(table: HistogramTable, rows: Ints, starts: Ints, lengths: Ints, divisors: Ints) -> Floats:
    """Return the sum of the histograms in each slice of ``rows``, divided by its divisor."""
    width, ignored = table.numbers.shape[1], ignored_columns(table)
    sums = np.empty((len(starts), width))
    for batch in in_batches(starts, lengths, width):
        terms = batch.pad(table.numbers.take(batch.rows(rows), axis=0, mode="clip"))
        if ignored:
            terms[:, 1:, ignored] = 0.0
        sums[batch.places] = kahan_quotients(terms, divisors[batch.places, np.newaxis])
    return sums
