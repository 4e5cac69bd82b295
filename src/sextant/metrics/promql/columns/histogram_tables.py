"""Vectorized ``rate``, ``increase``, ``sum`` and ``avg`` for tables of native histograms.

Each does the same arithmetic in the same order as the implementation for single histograms, so the results are equal.
"""

from typing import NamedTuple

import numpy as np

from sextant.metrics.model.histogram_table import COUNT, HistogramTable
from sextant.metrics.promql.columns.rates import extrapolation_factors
from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.values.frames import Bools, Ints
from sextant.metrics.promql.values.grouping import Groups
from sextant.prometheus.model.histogram import CounterResetHint


def increases(windows: ColumnWindows, table: HistogramTable, seconds: float) -> tuple[Bools, HistogramTable]:
    """Return a mask of the windows that have an ``increase``, and those increases divided by ``seconds``.

    ``table`` has the samples of the windows' block, series after series. They are regular counter histograms.
    """
    present = windows.has(2)
    rows = windows.block.values
    first, last = (windows.at(rows, ends)[present].astype(np.intp) for ends in (windows.first, windows.last))
    numbers = table.numbers
    resets = _resets(table)
    next_reset, last_reset = resets.searchsorted(first, side="right"), resets.searchsorted(last, side="right")
    change = numbers[last]
    change -= numbers[first]
    affected = (next_reset < last_reset).nonzero()[0]
    # A reset right after a window's first sample makes that sample irrelevant.
    restarted = affected[resets[next_reset[affected]] == first[affected] + 1]
    change[restarted] = numbers[last[restarted]]
    next_reset[restarted] += 1
    while len(affected := affected[next_reset[affected] < last_reset[affected]]):
        change[affected] += numbers[resets[next_reset[affected]] - 1]
        next_reset[affected] += 1
    begin, growth = np.zeros(windows.shape), np.zeros(windows.shape)
    begin[present], growth[present] = numbers[first, COUNT], change[:, COUNT]
    factors = np.broadcast_to(extrapolation_factors(windows, begin, growth), present.shape)
    change *= (factors[present] / seconds)[:, np.newaxis]
    return present, table.holding(change, np.full(len(change), CounterResetHint.GAUGE, np.uint8))


def _resets(table: HistogramTable) -> Ints:
    """Return the rows that follow a counter reset."""
    unsure = (table.hints[1:] != CounterResetHint.NO_RESET).nonzero()[0] + 1
    rows: Ints = unsure[table.decreases(unsure) | (table.hints[unsure] == CounterResetHint.RESET)]
    return rows


class GroupSums(NamedTuple):
    """The sum or mean of each group of histograms."""

    table: HistogramTable
    has_conflict: bool
    """The counter reset hints in some group contradict each other."""


def group_sums(table: HistogramTable, groups: Groups, *, is_mean: bool) -> GroupSums:
    """Add up each group of regular histograms with Kahan summation. Every group has a member."""
    by_size = np.argsort(-groups.sizes, kind="stable")
    sizes, starts = groups.sizes[by_size], groups.starts[by_size]
    totals = table.numbers[groups.order[starts]]
    rests = np.zeros_like(totals)
    for position, count in enumerate((-sizes).searchsorted(-np.arange(1, sizes[0])).tolist(), 1):
        total, increment = totals[:count], table.numbers[groups.order[starts[:count] + position]]
        new = total + increment
        taken = new - total
        rests[:count] += (total - (new - taken)) + (increment - taken)
        totals[:count] = new
    if is_mean:
        totals /= sizes[:, np.newaxis]
        rests /= sizes[:, np.newaxis]
    numbers = np.empty_like(totals)
    numbers[by_size] = totals + rests
    hints = table.hints[groups.order]
    lowest, highest = np.minimum.reduceat(hints, groups.starts), np.maximum.reduceat(hints, groups.starts)
    is_agreed = (lowest == highest) | (highest == CounterResetHint.GAUGE)
    claims = [
        np.logical_or.reduceat(hints == hint, groups.starts)
        for hint in (CounterResetHint.RESET, CounterResetHint.NO_RESET)
    ]
    combined = np.where(is_agreed, highest, CounterResetHint.UNKNOWN).astype(np.uint8)
    return GroupSums(table.holding(numbers, combined), bool((claims[0] & claims[1]).any()))
