"""Vectorized range functions that go through each window's samples: variances, quantiles, regression and smoothing."""

from typing import Final

import numpy as np

from sextant.metrics.promql.columns.slices import Slices, kahan_sums, row_quantiles
from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.values.frames import Bools, Floats, Ints
from sextant.metrics.promql.windows.overtime import smoothed_level

_FEW_WINDOWS: Final = 48
"""The most windows for which a recurrence is faster in Python than in lockstep with numpy."""
_EXACT_SAMPLES: Final = 2048
"""The most samples whose regression repeats Prometheus' rounding, as rule unit tests compare to the last bit."""
_ILL_CONDITIONED: Final = 2.0**-30
_LARGE_SWING: Final = 2.0**20
"""A window repeats Prometheus' rounding where that shows: if its trend is below ``_ILL_CONDITIONED`` times a large
swing, or its swing below that share of its values."""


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
    for batch in windows.batches():
        result.put(batch.places, _quantiles(batch, batch.rows(values), q[batch.places % len(q)]))
    return result, windows.has(1)


def mad_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    result, values = np.full(windows.shape, np.nan), windows.block.values.ravel()
    for batch in windows.batches(windows.total(np.isnan(windows.block.values)) == 0):
        rows = batch.rows(values)
        medians = _quantiles(batch, rows, 0.5)
        result.put(batch.places, _quantiles(batch, np.abs(rows - medians[:, np.newaxis]), 0.5))
    return result, windows.has(1)


def _quantiles(batch: Slices, rows: Floats, q: Floats | float) -> Floats:
    return row_quantiles(batch.pad(rows, np.inf), batch.counts, q)


def deriv(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _regression(windows, None)[0], windows.has(2)


def predict_linear(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    slopes, intercepts = _regression(windows, windows.times)
    return slopes * parameters[0] + intercepts, windows.has(2)


def _regression(windows: ColumnWindows, at: Ints | None) -> tuple[Floats, Floats]:
    """Return each window's least-squares slope per second, and the intercept ``at`` a time, if given."""
    slopes, intercepts = np.zeros(windows.shape), np.zeros(windows.shape)
    values, times = windows.block.values.ravel(), np.empty(windows.block.values.size)
    times.reshape(windows.block.values.shape)[:] = windows.block.times
    is_small = windows.shape[1] == 1 and len(values) <= _EXACT_SAMPLES
    is_exact = np.full(windows.shape, is_small)
    for batch in () if is_small else windows.batches():  # relative to the first sample, sums need no compensation
        first_times, first_values = times[batch.firsts], values[batch.firsts]
        x, y = _relative(batch, times, first_times), _relative(batch, values, first_values)
        sum_x, swing = np.einsum("ij->i", x), np.sqrt(_dot(y, y))
        slope, intercept = _line(batch.counts, sum_x, np.einsum("ij->i", y), _dot(x, y), _dot(x, x))
        is_flat = np.abs(slope) * sum_x / batch.counts < _ILL_CONDITIONED * swing
        is_nearly_constant = (swing > 0) & (swing < _ILL_CONDITIONED * np.abs(first_values))
        is_exact.put(batch.places, (is_flat & (swing > _LARGE_SWING)) | is_nearly_constant)
        slopes.put(batch.places, slope * 1000)
        if at is not None:
            intercepts.put(
                batch.places, first_values + (intercept + slope * (at[batch.places % len(at)] - first_times))
            )
    for batch in windows.batches(is_exact) if is_exact.any() else ():
        origins = times[batch.firsts] if at is None else at[batch.places % len(at)].astype(np.float64)
        x, y = _relative(batch, times, origins) / 1000, batch.pad(batch.rows(values))
        sums = np.add(*kahan_sums(np.concatenate((x, y, x * y, x * x))))
        slope, intercept = _line(batch.counts, *sums.reshape(4, -1))
        varies = _relative(batch, values, y[:, 0]).any(axis=1)
        slopes.put(batch.places, np.where(varies, slope, 0.0))
        intercepts.put(batch.places, np.where(varies, intercept, y[:, 0]))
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
