"""Vectorized range functions of floats for ``anchored`` and ``smoothed`` ranges, which do not extrapolate."""

from dataclasses import replace

import numpy as np

from sextant.metrics.promql.columns.overtime import COLUMN_FUNCTIONS
from sextant.metrics.promql.columns.rates import add_resets
from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.values.frames import Bools, Floats, Ints


def extended(name: str, windows: ColumnWindows, lookback: int, *, is_smoothed: bool) -> tuple[Floats, Bools]:
    """Evaluate a function on windows that also use the nearest samples within ``lookback`` of their boundaries."""
    block, starts, ends = windows.block, windows.moments - windows.length, windows.moments
    first, last = np.maximum(windows.first - 1, block.positions(starts - lookback)), windows.last
    if name in ("changes", "resets"):
        return COLUMN_FUNCTIONS[name](replace(windows, first=first, counts=last + 1 - first), ())[0], windows.has(1)
    is_counter, before_end = name != "delta", block.positions(ends - 1)
    if is_smoothed:
        last = np.minimum(before_end, block.positions(ends + lookback) - 1)
    left, right = windows.at(block.values, first), windows.at(block.values, last)
    if is_smoothed:
        is_early, is_late = windows.at(block.times, first) < starts, windows.at(block.times, last) > ends
        left = np.where(is_early, _between(windows, first, starts, is_counter=is_counter), left)
        right = np.where(is_late, _between(windows, last - 1, ends, is_counter=is_counter), right)
    change = right - left
    if is_counter:
        change += _lost(replace(windows, counts=before_end - windows.first), left, right)
    present = np.broadcast_to((last >= windows.first) & (first <= windows.last), windows.shape).copy()
    return change / (windows.length / 1000) if name == "rate" else change, present


def _between(windows: ColumnWindows, index: Ints, at: Ints, *, is_counter: bool) -> Floats:
    """Interpolate between the samples ``index`` and ``index + 1``. A counter that decreased restarted from zero."""
    time, later = (windows.at(windows.block.times, index + step) for step in (0, 1))
    value, later_value = (windows.at(windows.block.values, index + step) for step in (0, 1))
    if is_counter:
        value = np.where(later_value < value, 0.0, value)
    interpolated: Floats = value + (later_value - value) * (at - time) / (later - time)
    return interpolated


def _lost(inner: ColumnWindows, left: Floats, right: Floats) -> Floats:
    """Return the counter reset correction of the samples ``inner`` between the boundaries' values."""
    values, has_inner = inner.block.values, inner.counts > 0
    lost = np.where(has_inner & (inner.at(values, inner.first) < left), left, 0.0)
    add_resets(inner, lost)
    before = np.where(has_inner, inner.at(values, inner.last), left)
    return lost + np.where(right < before, before, 0.0)
