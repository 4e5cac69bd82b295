"""Vectorized range functions that go through each window's samples: variances, quantiles, regression and smoothing."""

from typing import Final

import numpy as np

from sextant.metrics.promql.columns.slices import Slices, kahan_sums
from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.values.frames import Bools, Floats, Ints
from sextant.metrics.promql.windows.overtime import smoothed_level

_FEW_WINDOWS: Final = 48
"""The most windows for which a recurrence is faster in Python than in lockstep with numpy."""
_EXACT_SAMPLES: Final = 2048
"""The most samples whose regression repeats Prometheus' rounding, as rule unit tests compare to the last bit."""


def stdvar_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    result, values = np.zeros(windows.shape), windows.block.values.ravel()
    for batch in windows.batches():
        rows = _relative(batch, values, values[batch.firsts])  # so that equal values give exactly 0
        rows -= (np.einsum("ij->i", rows) / batch.counts)[:, np.newaxis]
        result.put(batch.places, _dot(batch.pad(rows), rows) / batch.counts)
    return result, windows.has(1)


def stddev_over_time(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    variances, present = stdvar_over_time(windows, parameters)
    return np.sqrt(variances), present


def _relative(batch: Slices, source: Floats, origins: Floats) -> Floats:
    rows = batch.rows(source)
    rows -= origins[:, np.newaxis]
    return batch.pad(rows)


def _dot(left: Floats, right: Floats) -> Floats:
    products: Floats = np.einsum("ij,ij->i", left, right)
    return products


def quantile_over_time(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    (q,) = parameters
    result, values = np.zeros(windows.shape), windows.block.values.ravel()
    is_valid = (q >= 0) & (q <= 1)
    for batch in windows.batches(is_valid):
        result.put(batch.places, _quantiles(batch, batch.rows(values), q[batch.places % len(q)]))
    return np.where(is_valid, result, q * np.inf), windows.has(1)  # -Inf below 0, +Inf above 1, or NaN


def mad_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    result, values = np.full(windows.shape, np.nan), windows.block.values.ravel()
    for batch in windows.batches(windows.total(np.isnan(windows.block.values)) == 0):
        rows = batch.rows(values)
        medians = _quantiles(batch, rows, 0.5)
        result.put(batch.places, _quantiles(batch, np.abs(rows - medians[:, np.newaxis]), 0.5))
    return result, windows.has(1)


def _quantiles(batch: Slices, rows: Floats, q: Floats | float) -> Floats:
    """Sort ``rows`` in place, and return the interpolated ``q``-quantile of each. NaN ranks lowest."""
    batch.pad(rows, np.inf).sort(axis=1)
    rank = q * (batch.counts - 1)
    lower = rank.astype(np.int64)
    weight = rank - lower
    # numpy sorts NaN last, which is where negative indexes lead.
    if len(with_nan := np.isnan(rows[:, -1]).nonzero()[0]):
        lower[with_nan] -= np.count_nonzero(np.isnan(rows[with_nan]), axis=1)
    each = np.arange(len(rows))
    low, high = rows[each, lower], rows[each, lower + (weight > 0)]
    return np.where(weight == 0, low, low * (1 - weight) + high * weight)


def deriv(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _regression(windows, None)[0], windows.has(2)


def predict_linear(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    slopes, intercepts = _regression(windows, windows.times)
    return slopes * parameters[0] + intercepts, windows.has(2)


def _regression(windows: ColumnWindows, at: Ints | None) -> tuple[Floats, Floats]:
    """Return each window's least-squares slope per second, and the intercept ``at`` a time or at the first sample."""
    slopes, intercepts = np.zeros(windows.shape), np.zeros(windows.shape)
    values, times = windows.block.values.ravel(), np.empty(windows.block.values.size)
    times.reshape(windows.block.values.shape)[:] = windows.block.times
    is_exact = windows.shape[1] == 1 and len(values) <= _EXACT_SAMPLES
    for batch in windows.batches():
        first_times, first_values = times[batch.firsts], values[batch.firsts]
        origins = first_times if at is None else at[batch.places % len(at)].astype(np.float64)
        y = _relative(batch, values, first_values)
        if is_exact:
            varies = y.any(axis=1)
            x, y = _relative(batch, times, origins) / 1000, batch.pad(batch.rows(values))
            sums = np.add(*kahan_sums(np.concatenate((x, y, x * y, x * x))))
            slope, intercept = _line(batch.counts, *sums.reshape(4, -1))
            slope, intercept = np.where(varies, slope, 0.0), np.where(varies, intercept, first_values)
        else:  # relative to the first sample, sums need no compensation
            x = _relative(batch, times, first_times)
            slope, intercept = _line(batch.counts, np.einsum("ij->i", x), np.einsum("ij->i", y), _dot(x, y), _dot(x, x))
            slope, intercept = slope * 1000, first_values + (intercept + slope * (origins - first_times))
        slopes.put(batch.places, slope)
        intercepts.put(batch.places, intercept)
    return slopes, intercepts


def _line(count: Ints, sum_x: Floats, sum_y: Floats, sum_xy: Floats, sum_xx: Floats) -> tuple[Floats, Floats]:
    slope = (sum_xy - sum_x * sum_y / count) / (sum_xx - sum_x * sum_x / count)
    return slope, sum_y / count - slope * sum_x / count


def double_exponential_smoothing(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    firsts, counts = windows.slices()
    order = (-counts).argsort(kind="stable")
    firsts, counts, values = firsts[order], counts[order], windows.block.values.ravel()
    smoothing, trend = (factors[order % len(factors)] for factors in parameters)
    result = np.zeros(windows.shape)
    if (used := int(np.count_nonzero(counts > 1))) > _FEW_WINDOWS:
        result.put(order, _smoothed_levels(values, firsts, counts, smoothing, trend))
    else:
        for at in range(used):
            samples = values[firsts[at] : firsts[at] + counts[at]].tolist()
            result.flat[order[at]] = smoothed_level(samples, smoothing.item(at), trend.item(at))
    return result, windows.has(2)


def _smoothed_levels(values: Floats, firsts: Ints, counts: Ints, smoothing: Floats, trend: Floats) -> Floats:
    """Smooth slices of ``values``, the longest first, in lockstep."""
    level_weight, slope_weight = 1 - smoothing, 1 - trend
    levels = values.take(firsts, mode="clip")
    slopes = values.take(firsts + 1, mode="clip") - levels
    for place, size in enumerate((-counts).searchsorted(-np.arange(1, counts[0])).tolist(), 1):
        before, slopes = levels[:size], slopes[:size]
        level = smoothing[:size] * values[place:].take(firsts[:size]) + level_weight[:size] * (before + slopes)
        slopes = trend[:size] * (level - before) + slope_weight[:size] * slopes
        before[:] = level
    return levels
