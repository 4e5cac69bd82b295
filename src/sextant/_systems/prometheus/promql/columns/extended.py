"""Vectorized ``anchored`` and ``smoothed`` ranges, which do not extrapolate, and ``smoothed`` instant selectors."""

from dataclasses import replace
from functools import cached_property

import numpy as np

from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint
from sextant._systems.prometheus.model.arrays import ranges
from sextant._systems.prometheus.model.histogram_cells import HistogramCells
from sextant._systems.prometheus.promql.columns.histogram_windows import HistogramWindows
from sextant._systems.prometheus.promql.columns.overtime import COLUMN_FUNCTIONS
from sextant._systems.prometheus.promql.columns.rates import add_resets
from sextant._systems.prometheus.promql.columns.windows import ColumnWindows
from sextant._systems.prometheus.promql.histograms import vectors
from sextant._systems.prometheus.promql.values.annotations import not_a_counter, not_a_gauge
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Frame, Ints
from sextant._systems.prometheus.promql.values.histogram_cells import concatenated_cells
from sextant._systems.prometheus.promql.values.samples import Block


def extended_windows(windows: ColumnWindows, lookback: int, *, is_smoothed: bool) -> ColumnWindows:
    """Extend windows to the nearest samples within ``lookback`` of their boundaries. One without a result is empty."""
    block, starts, ends = windows.block, windows.moments - windows.length, windows.moments
    first, last = np.maximum(windows.first - 1, block.positions(starts - lookback)), windows.last
    if is_smoothed:
        last = np.minimum(block.positions(ends - 1), block.positions(ends + lookback) - 1)
    return windows.between(first, last + 1).only((last >= windows.first) & (first <= windows.last))


def neighbours(block: Block, moments: Ints, lookback: int) -> ColumnWindows:
    """Return windows of the samples that a ``smoothed`` selector uses: the latest, and the next unless on time."""
    past = ColumnWindows.of(block, moments, lookback, moments)
    end = np.minimum(block.positions(moments - 1) + 1, block.positions(moments + lookback))
    return past.between(past.last, end).only(past.counts > 0)


def interpolated(windows: ColumnWindows) -> tuple[Floats, Bools]:
    """Evaluate a ``smoothed`` selector on the ``neighbours`` in a block of floats."""
    between = _between(windows, windows.first, windows.moments, is_counter=False)
    return np.where(windows.counts > 1, between, windows.at(windows.block.values, windows.first)), windows.has(1)


def extended(name: str, windows: ColumnWindows, lookback: int, *, is_smoothed: bool) -> tuple[Floats, Bools]:
    """Evaluate a function on the ``extended_windows`` of a block of floats."""
    block, starts, ends = windows.block, windows.moments - windows.length, windows.moments
    used = extended_windows(windows, lookback, is_smoothed=is_smoothed)
    if name in ("changes", "resets"):
        return COLUMN_FUNCTIONS[name](used, ())
    first, last, is_counter = used.first, used.last, name != "delta"
    left, right = windows.at(block.values, first), windows.at(block.values, last)
    if is_smoothed:
        is_early, is_late = windows.at(block.times, first) < starts, windows.at(block.times, last) > ends
        left = np.where(is_early, _between(windows, first, starts, is_counter=is_counter), left)
        right = np.where(is_late, _between(windows, last - 1, ends, is_counter=is_counter), right)
    change = right - left
    if is_counter:
        change += _lost(replace(windows, counts=block.positions(ends - 1) - windows.first), left, right)
    return change / (windows.length / 1000) if name == "rate" else change, used.has(1)


def _between(windows: ColumnWindows, index: Ints, at: Ints, *, is_counter: bool) -> Floats:
    """Interpolate between the samples ``index`` and ``index + 1``. A counter that decreased restarted from zero."""
    time, later = (windows.at(windows.block.times, index + step) for step in (0, 1))
    value, later_value = (windows.at(windows.block.values, index + step) for step in (0, 1))
    if is_counter:
        value = np.where(later_value < value, 0.0, value)
    result: Floats = value + (later_value - value) * (at - time) / (later - time)
    return result


def _lost(inner: ColumnWindows, left: Floats, right: Floats) -> Floats:
    """Return the counter reset correction of the samples ``inner`` between the boundaries' values."""
    values, has_inner = inner.block.values, inner.counts > 0
    lost = np.where(has_inner & (inner.at(values, inner.first) < left), left, 0.0)
    add_resets(inner, lost)
    before = np.where(has_inner, inner.at(values, inner.last), left)
    return lost + np.where(right < before, before, 0.0)


class ExtendedHistograms(HistogramWindows):
    """The ``extended_windows`` or ``neighbours`` in a block of histograms."""

    def interpolated(self) -> Frame:
        """Evaluate a ``smoothed`` selector. A histogram that is carried forward loses its reset hint."""
        first, last, moments = self._first, self._last, self._each(self._windows.moments)
        result = self._samples[first]
        carried = ((first == last) & (self._times[first] < moments)).nonzero()[0]
        parts = (
            (cells, table.holding(table.numbers, np.full_like(table.hints, CounterResetHint.UNKNOWN)))
            for cells, table in result[carried].parts()
        )
        result = result.replaced(carried, HistogramCells.of_parts(len(carried), parts))
        is_reset = self._is_reset[last] & ~(self._is_gauge[first] & self._is_gauge[last])
        result = self._interpolate(result, first < last, last, moments, is_reset)
        result.index[~self._is_compatible()] = -1
        return self._frame(result)

    def change(self, name: str, *, is_smoothed: bool) -> Frame:
        """Evaluate ``rate``, ``increase`` or ``delta``."""
        first, last, is_counter = self._first, self._last, name != "delta"
        ends, is_valid = self._each(self._windows.moments), self._is_compatible()
        starts, second = ends - self._windows.length, np.minimum(first + 1, last)
        left, right = self._samples[first[is_valid]].spread(is_valid), self._samples[last]
        is_early = is_valid & is_smoothed & (self._times[first] < starts)
        is_late = is_valid & is_smoothed & (self._times[last] > ends)
        left = self._interpolate(left, is_early, second, starts, self._is_reset[second] & is_counter)
        right = self._interpolate(right, is_late, last, ends, self._is_reset[last] & is_counter)
        change = self._difference(right, left)
        if is_counter:
            self._warn(not_a_counter, is_valid & (self._count(self._is_gauge, first) > 0))
            restarts = is_early & self._is_reset[second]  # that reset is part of ``left`` already
            left = left.replaced(restarts.nonzero()[0], self._samples[second[restarts]])
            change = self._corrected(change, left, right, np.where(is_valid, first + restarts, last))
        else:
            self._warn(not_a_gauge, is_valid & (np.minimum(left.hints, right.hints) != CounterResetHint.GAUGE.value))
        return self._gauges(np.divide, change, np.array([self._windows.length / 1000 if name == "rate" else 1.0]))

    def _corrected(
        self, change: HistogramCells, left: HistogramCells, right: HistogramCells, first: Ints
    ) -> HistogramCells:
        """Add what counter resets took. ``left`` and ``right`` stand for the samples ``first`` and the last."""
        samples, last = self._samples, self._last
        inner = (first + 1 < last).nonzero()[0]
        before_right = left.replaced(inner, samples[last[inner] - 1])
        at_start = inner[vectors.resets_since(samples[first[inner] + 1], left[inner])]
        at_end = ((first < last) & vectors.resets_since(right, before_right)).nonzero()[0]
        resets = self._is_reset.nonzero()[0]
        first_resets = resets.searchsorted(first[inner] + 2)
        counts = resets.searchsorted(last[inner]) - first_resets

        # The lost histograms of each window are summed apart and in order, as in Prometheus.
        owners = np.concatenate((at_start, inner.repeat(counts), at_end))
        if not len(owners):
            return change
        parts = left[at_start], samples[resets[ranges(first_resets, counts)] - 1], before_right[at_end]
        joined = concatenated_cells(parts, [part.index.shape for part in parts])
        assert isinstance(joined, HistogramCells)
        order = owners.argsort(kind="stable")
        lost = joined[order]
        windows, firsts, sizes = np.unique(owners[order], return_index=True, return_counts=True)
        totals = self._noted(vectors.accumulated(lost[firsts], lost, firsts + 1, firsts + sizes), "addition")
        return change.replaced(windows, self._noted(vectors.combined(np.add, change[windows], totals), "addition"))

    def _interpolate(
        self, cells: HistogramCells, wanted: Bools, later: Ints, at: Ints, is_reset: Bools
    ) -> HistogramCells:
        """Replace the ``wanted`` cells by the values ``at`` times between the samples ``later`` and those before."""
        samples, times = self._samples, self._times
        shares = (at - times[later - 1]) / (times[later] - times[later - 1])
        anew, onward = (wanted & is_reset).nonzero()[0], (wanted & ~is_reset).nonzero()[0]
        earlier = samples[later[onward] - 1]
        growth = vectors.scaled(np.multiply, self._difference(samples[later[onward]], earlier), shares[onward])
        cells = cells.replaced(onward, self._noted(vectors.combined(np.add, growth, earlier), "addition"))
        return cells.replaced(anew, vectors.scaled(np.multiply, samples[later[anew]], shares[anew]))

    def _is_compatible(self) -> Bools:
        """Return a mask of the windows that do not have both exponential and custom buckets."""
        customs = self._count(vectors.schemas_of(self._samples) == CUSTOM_BUCKETS, self._first)
        is_compatible: Bools = (customs == 0) | (customs == self._last + 1 - self._first)
        return is_compatible

    def _each(self, by_step: Ints) -> Ints:
        return np.broadcast_to(by_step, self._present.shape)[self._present]

    @cached_property
    def _times(self) -> Ints:
        block = self._windows.block
        return block.flattened(block.is_sample)[1]

    @cached_property
    def _is_reset(self) -> Bools:
        return vectors.resets(self._samples, self._series_starts)
