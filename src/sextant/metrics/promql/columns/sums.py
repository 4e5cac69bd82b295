"""Vectorized ``sum_over_time``, ``avg_over_time`` and ``integral``, from compensated prefix sums."""

from dataclasses import replace
from typing import Final

import numpy as np

from sextant.metrics.promql.columns.slices import kahan_quotients, running_sums
from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.values.frames import Bools, Floats, Ints

_MAX_ERROR: Final = 64
"""A window is summed by itself if prefix sums may be off by more than this many units in the last place."""
_ONE: Final = np.ones((1, 1), np.int64)


def sum_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _sums(windows, windows.block.values, _ONE), windows.has(1)


def avg_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _sums(windows, windows.block.values, np.maximum(windows.counts, 1)), windows.has(1)


def integral(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    """Sum left rectangles, right rectangles or trapezoids, for the strategy 0, 1 or any other. NaN counts as 0."""
    strategy = parameters[0] if parameters else np.full(windows.shape[1], 2.0)
    values = np.where(np.isnan(windows.block.values), 0.0, windows.block.values)
    left, right, seconds = values[:, :-1], values[:, 1:], np.diff(windows.block.times) / 1000
    intervals = replace(windows, counts=np.maximum(windows.counts - 1, 0))
    result, areas = np.zeros(windows.shape), np.zeros(values.shape)
    is_left, is_right = strategy == 0, strategy == 1
    for steps, heights in ((is_left, left), (is_right, right), (~(is_left | is_right), left / 2 + right / 2)):
        if steps.any():
            np.multiply(heights, seconds, out=areas[:, :-1], where=windows.block.is_sample[:, 1:])
            np.copyto(result, _sums(intervals, areas, _ONE), where=steps)
    return result, windows.has(1)


def _sums(windows: ColumnWindows, values: Floats, divisors: Ints) -> Floats:
    """Return the sum of ``values`` over each window, divided by ``divisors``."""
    is_finite = np.isfinite(values)
    if np.count_nonzero(is_finite) == values.size:
        return _finite_sums(windows, values, divisors)
    result = _finite_sums(windows, np.where(is_finite, values, 0.0), divisors)
    rows = np.flatnonzero(~is_finite.all(axis=1))
    windows, values = windows.of_rows(rows), values[rows]
    # NaN acts like both infinities together.
    is_high, is_low = windows.total(~(values < np.inf)) > 0, windows.total(~(values > -np.inf)) > 0
    result[rows] = np.where(is_high, np.where(is_low, np.nan, np.inf), np.where(is_low, -np.inf, result[rows]))
    return result


def _finite_sums(windows: ColumnWindows, values: Floats, divisors: Ints) -> Floats:
    """Do as ``_sums`` does. A window from the first sample on, as in instant queries, is rounded as in Prometheus."""
    totals, errors = running_sums(np.concatenate((np.zeros((len(values), 1)), values), axis=1))
    total = windows.growth(totals)
    result: Floats = total / divisors
    if not errors.any():
        return result
    rests = errors.cumsum(axis=1)
    rest = windows.growth(rests)
    result += rest / divisors
    error = np.abs(rests).max(axis=1, keepdims=True) * windows.counts
    is_rough = ~(error <= _MAX_ERROR * np.abs(total + rest))
    if np.count_nonzero(is_rough):  # after far larger values, an overflow, or for a sum of about 0
        is_zero = windows.total(values != 0) == 0
        result[is_zero] = 0.0
        flat, divisors = values.ravel(), np.broadcast_to(divisors, result.shape).ravel()
        for batch in windows.batches(is_rough & ~is_zero):
            result.put(batch.places, kahan_quotients(batch.pad(batch.rows(flat)), divisors[batch.places]))
    return result
