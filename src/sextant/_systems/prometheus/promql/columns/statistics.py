"""Vectorized range functions that go through each window's samples: variances, quantiles, regression and smoothing."""

from typing import Final

import numpy as np

from sextant._systems.prometheus.promql.columns.slices import Slices, in_batches, row_quantiles, row_sums
from sextant._systems.prometheus.promql.columns.sums import sum_over_time
from sextant._systems.prometheus.promql.columns.windows import ColumnWindows
from sextant._systems.prometheus.promql.summation.kahan import KahanSums, incremented, ordered_sums
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Ints
from sextant._systems.prometheus.promql.windows.overtime import FEW_SAMPLES, float_variance, smoothed_level

_FEW_WINDOWS: Final = 48
"""The most windows for which a recurrence is faster in Python than in lockstep with numpy."""
_WINDOWS_IN_LOCKSTEP: Final = 1 << 13


def stdvar_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    """Return the ``float_variance`` of each window."""
    result, values = np.zeros(windows.shape), windows.block.values.ravel()
    is_long = windows.counts > FEW_SAMPLES
    for batch in windows.batches(is_long) if is_long.any() else ():
        rows = _relative(batch, values, values[batch.firsts])  # so that equal values give exactly 0
        rows -= (ordered_sums(rows.copy(), axis=1) / batch.counts)[:, np.newaxis]
        result.put(batch.places, ordered_sums(batch.pad(rows * rows), axis=1) / batch.counts)
    firsts, counts = windows.slices(~is_long)
    order = (-counts).argsort(kind="stable")[: np.count_nonzero(counts)]
    for start in range(0, len(order), _WINDOWS_IN_LOCKSTEP):
        places = order[start : start + _WINDOWS_IN_LOCKSTEP]
        result.put(places, _running_variances(values, firsts[places], counts[places]))
    return result, windows.has(1)


def _running_variances(values: Floats, firsts: Ints, counts: Ints) -> Floats:
    """Apply Welford's recurrence to slices of ``values``, the longest first, in lockstep."""
    if len(firsts) <= _FEW_WINDOWS:
        slices = map(slice, firsts.tolist(), (firsts + counts).tolist(), strict=False)
        return np.array([float_variance(values[own].tolist()) for own in slices])
    result, means = np.zeros(len(firsts)), np.zeros(len(firsts))
    mean_sums = squares = KahanSums(means, means)
    for place, size in enumerate((-counts).searchsorted(-np.arange(counts[0] + 1)).tolist()):
        if size < len(firsts):  # the last slices have ended
            result[size : len(firsts)] = (squares.totals[size:] + squares.rests[size:]) / place
            firsts, means = firsts[:size], means[:size]
            mean_sums, squares = (KahanSums(totals[:size], rests[:size]) for totals, rests in (mean_sums, squares))
        samples = values[place:].take(firsts)
        distances = samples - means
        mean_sums = incremented(mean_sums, distances / (place + 1))
        means = mean_sums.totals + mean_sums.rests
        squares = incremented(squares, distances * (samples - means))
    return result


def stddev_over_time(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    variances, present = stdvar_over_time(windows, parameters)
    return np.sqrt(variances), present


def _relative(batch: Slices, source: Floats, origins: Floats) -> Floats:
    rows = batch.rows(source)
    rows -= origins[:, np.newaxis]
    return batch.pad(rows)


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
    block = windows.block
    sum_x, sum_xx, sum_xy = _moments(windows, at)
    slopes, intercepts = _line(windows.counts, sum_x, sum_over_time(windows, ())[0], sum_xy, sum_xx)
    is_change = block.values != np.roll(block.values, 1, axis=1)
    first_values = windows.at(block.values, windows.first)
    is_constant = (windows.total(is_change) == windows.at(is_change, windows.first)) & np.isfinite(first_values)
    return np.where(is_constant, 0.0, slopes), np.where(is_constant, first_values, intercepts)


def _moments(windows: ColumnWindows, at: Ints | None) -> tuple[Floats, Floats, Floats]:
    """Return each window's Kahan sums of x, x * x and x * y. An x is the seconds since ``at``, or the first sample."""
    block = windows.block
    times = block.times.astype(np.float64).ravel()
    values = block.values.reshape(-1, len(times))  # a row for each series that has these timestamps
    firsts = windows.first + np.arange(0, len(times), block.times.shape[1])[:, np.newaxis]
    sum_x, sum_xx = np.zeros((2, *firsts.shape))
    sum_xy = np.zeros((len(values), firsts.size))
    for batch in in_batches(firsts.ravel(), windows.counts.ravel(), len(values)):
        origins = times[batch.firsts] if at is None else at[batch.places % len(at)].astype(np.float64)
        x = _relative(batch, times, origins) / 1000
        positions = np.arange(x.shape[1])
        products = x * values.take(batch.firsts[:, np.newaxis] + positions, axis=1, mode="clip")
        products[:, positions >= batch.counts[:, np.newaxis]] = 0.0
        sum_x.put(batch.places, row_sums(x))
        sum_xx.put(batch.places, row_sums(x * x))
        sum_xy[:, batch.places] = row_sums(products.reshape(-1, x.shape[1])).reshape(len(values), -1)
    return sum_x, sum_xx, sum_xy.reshape(windows.shape)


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
