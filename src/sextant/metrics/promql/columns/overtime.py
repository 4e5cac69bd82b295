"""Vectorized ``*_over_time`` functions, and other range functions that use every sample of a window."""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.promql.columns.rates import delta, idelta, increase, irate, rate
from sextant.metrics.promql.columns.reductions import compensated_columns
from sextant.metrics.promql.columns.windows import ColumnFunction, ColumnWindows
from sextant.metrics.promql.values.frames import Bools, Floats, Ints
from sextant.metrics.promql.values.samples import rows_of
from sextant.metrics.promql.windows.overtime import float_mean

_ACCURACY: Final = 1e-12
"""Relative error above which a sum is recomputed sample by sample."""
_EXACT: Final = 2.0**53
"""The limit below which sums of integers are exact in float64."""
_EPSILON: Final = float(np.finfo(np.longdouble).eps)


def _sums(windows: ColumnWindows) -> Floats:
    """Return the sum of each window, from prefix sums where those are accurate enough."""
    values = windows.block.values
    with np.errstate(all="ignore"):
        if (values == np.trunc(values)).all() and np.abs(values).sum(axis=1).max(initial=0.0) < _EXACT:
            return windows.total(values)
        running = np.zeros((values.shape[0], values.shape[1] + 1), dtype=np.longdouble)
        np.cumsum(values, axis=1, dtype=np.longdouble, out=running[:, 1:])
        total = windows.at(running, windows.first + windows.counts) - windows.at(running, windows.first)
        result: Floats = total.astype(np.float64)
        limit = np.abs(running).max(axis=1, keepdims=True).astype(np.float64)
        is_whole = (values == np.trunc(values)).all(axis=1, keepdims=True) & (limit < 2.0**63)
        error = np.where(is_whole, 0.0, limit * _EPSILON * values.shape[1])
        is_rough = ~(error <= _ACCURACY * np.abs(result)) & (error != 0) & windows.has(1)
    if is_rough.any():
        rows = np.flatnonzero(is_rough.any(axis=1))
        result[rows] = _walked_sums(_some(windows, rows))
    return result


def _some(windows: ColumnWindows, rows: NDArray[np.int64]) -> ColumnWindows:
    """Return the range windows of only the series at the indexes ``rows``."""
    first, sizes = (part if windows.block.is_shared else part[rows] for part in (windows.first, windows.counts))
    return ColumnWindows(rows_of(windows.block, rows), windows.moments, windows.length, windows.times, first, sizes)


def _walked_sums(windows: ColumnWindows) -> Floats:
    total, rest = np.zeros(windows.shape), np.zeros(windows.shape)
    with np.errstate(all="ignore"):
        for is_present, _, values in windows.walk():
            total, rest = compensated_columns(np.where(is_present, values, 0.0), total, rest)
        return np.where(np.isinf(total), total, total + rest)


def _sum_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _sums(windows), windows.has(1)


def _avg_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    with np.errstate(all="ignore"):
        result = _sums(windows) / windows.counts
    first, counts = (np.broadcast_to(part, windows.shape) for part in (windows.first, windows.counts))
    for row, step in np.argwhere(np.isinf(result)).tolist():
        start = int(first[row, step])
        result[row, step] = float_mean(windows.block.values[row, start : start + int(counts[row, step])].tolist())
    return result, windows.has(1)


def _count_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return np.broadcast_to(windows.counts.astype(np.float64), windows.shape), windows.has(1)


def _present_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return np.ones(windows.shape), windows.has(1)


def _first_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return windows.at(windows.block.values, windows.first), windows.has(1)


def _last_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return windows.at(windows.block.values, windows.last), windows.has(1)


def _ts_of_first(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return np.broadcast_to(windows.at(windows.block.times, windows.first) / 1000, windows.shape), windows.has(1)


def _ts_of_last(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return np.broadcast_to(windows.at(windows.block.times, windows.last) / 1000, windows.shape), windows.has(1)


def _extreme(windows: ColumnWindows, *, is_max: bool) -> tuple[Floats, Bools]:
    """Return each window's maximum (if ``is_max``) or minimum, and a mask of the valid results.

    It uses a sparse table of power-of-two runs.
    """
    better = np.fmax if is_max else np.fmin
    levels = np.frexp(np.maximum(windows.counts, 1).astype(np.float64))[1] - 1
    best = windows.block.values
    result = np.empty(windows.shape)
    for level in range(int(levels.max(initial=0)) + 1):
        width = 1 << level
        if (levels == level).any():
            ends = windows.first + np.maximum(windows.counts, 1) - width
            found = better(windows.at(best, windows.first), windows.at(best, ends))
            result = np.where(levels == level, found, result)
        longer = best.copy()
        longer[:, :-width] = better(best[:, :-width], best[:, width:])
        best = longer
    return result, windows.has(1)


def _max_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extreme(windows, is_max=True)


def _min_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extreme(windows, is_max=False)


def _variances(windows: ColumnWindows) -> Floats:
    """Return each window's variance, computed relative to its first value so that equal values give exactly 0."""
    start = windows.at(windows.block.values, windows.first)
    with np.errstate(all="ignore"):
        total = np.zeros(windows.shape)
        for is_present, _, values in windows.walk():
            total += np.where(is_present, values - start, 0.0)
        mean = total / windows.counts
        squares = np.zeros(windows.shape)
        for is_present, _, values in windows.walk():
            squares += np.where(is_present, (values - start - mean) ** 2, 0.0)
        return squares / windows.counts


def _stdvar_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _variances(windows), windows.has(1)


def _stddev_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return np.sqrt(_variances(windows)), windows.has(1)


def _quantile_over_time(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    """Evaluate ``quantile_over_time`` for all windows, and return the results with a mask of the valid ones.

    ``parameters`` holds the quantile. All sample values must be finite.
    """
    (q,) = parameters
    values = windows.block.values
    first, counts = (np.broadcast_to(part, windows.shape) for part in (windows.first, windows.counts))
    places = np.arange(int(counts.max(initial=1)))
    rank = np.where((q >= 0) & (q <= 1), q, 0.0) * np.maximum(counts - 1, 0)
    result = np.empty(windows.shape)

    def find(chosen: tuple[slice | int, slice | int], source: Floats) -> None:
        positions = np.minimum(first[chosen][:, np.newaxis] + places, values.shape[1] - 1)
        is_inside = places < counts[chosen][:, np.newaxis]
        samples = np.take_along_axis(source, positions, axis=1)
        result[chosen] = _ranked(np.sort(np.where(is_inside, samples, np.inf), axis=1), rank[chosen], counts[chosen])

    if windows.shape[0] > windows.shape[1]:
        for step in range(windows.shape[1]):
            find((slice(None), step), values)
    else:
        for row in range(windows.shape[0]):
            find((row, slice(None)), np.broadcast_to(values[row], (windows.shape[1], values.shape[1])))
    result = np.where(q < 0, -np.inf, np.where(q > 1, np.inf, result))
    return np.where(np.isnan(q), np.nan, result), windows.has(1)


def _ranked(ordered: Floats, rank: Floats, counts: Ints) -> Floats:
    """Return the value at the fractional index ``rank`` in each sorted row, interpolating linearly.

    ``counts`` gives the number of valid values in each row.
    """
    lower = np.floor(rank).astype(np.int64)
    upper, weight = np.minimum(lower + 1, np.maximum(counts - 1, 0)), rank - lower
    rows = np.arange(len(ordered))
    low, high = ordered[rows, lower], ordered[rows, upper]
    with np.errstate(all="ignore"):
        return np.where(weight == 0, low, low * (1 - weight) + high * weight)


def _changes(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    values = windows.block.values
    before, after = values[:, :-1], values[:, 1:]
    return _neighbours(windows, (before != after) & ~(np.isnan(before) & np.isnan(after)))


def _resets(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _neighbours(windows, windows.block.values[:, 1:] < windows.block.values[:, :-1])


def _neighbours(windows: ColumnWindows, is_counted: Bools) -> tuple[Floats, Bools]:
    """Count, per window, the pairs of consecutive samples that the mask ``is_counted`` marks.

    Also return a mask of the windows that have a sample.
    """
    marks = np.zeros(windows.block.values.shape, dtype=np.int64)
    marks[:, 1:] = is_counted
    total = windows.total(marks) - windows.at(marks, windows.first)
    return total.astype(np.float64), windows.has(1)


def _regression(windows: ColumnWindows) -> tuple[Floats, Floats, Floats, Floats]:
    """Fit a least-squares line to each range window.

    Return the slope, the mean time and mean value (both relative to the first sample), and the first value.
    """
    start = windows.at(windows.block.values, windows.first)
    sum_x, sum_y, sum_xy, sum_xx = (np.zeros(windows.shape) for _ in range(4))
    with np.errstate(all="ignore"):
        for is_present, seconds, values in windows.walk():
            x, y = np.where(is_present, seconds, 0.0), np.where(is_present, values - start, 0.0)
            sum_x, sum_y, sum_xy, sum_xx = sum_x + x, sum_y + y, sum_xy + x * y, sum_xx + x * x
        mean_x, mean_y = sum_x / windows.counts, sum_y / windows.counts
        slope = (sum_xy - sum_x * mean_y) / (sum_xx - sum_x * mean_x)
    return slope, mean_x, mean_y, start


def _deriv(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _regression(windows)[0], windows.has(2)


def _predict_linear(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    slope, mean_x, mean_y, start = _regression(windows)
    ahead = (windows.times - windows.at(windows.block.times, windows.first)) / 1000 + parameters[0]
    with np.errstate(all="ignore"):
        return start + mean_y + slope * (ahead - mean_x), windows.has(2)


COLUMN_FUNCTIONS: Final[dict[str, ColumnFunction]] = {
    "absent_over_time": _present_over_time,
    "avg_over_time": _avg_over_time,
    "changes": _changes,
    "count_over_time": _count_over_time,
    "delta": delta,
    "deriv": _deriv,
    "first_over_time": _first_over_time,
    "idelta": idelta,
    "increase": increase,
    "irate": irate,
    "last_over_time": _last_over_time,
    "max_over_time": _max_over_time,
    "min_over_time": _min_over_time,
    "predict_linear": _predict_linear,
    "present_over_time": _present_over_time,
    "quantile_over_time": _quantile_over_time,
    "rate": rate,
    "resets": _resets,
    "stddev_over_time": _stddev_over_time,
    "stdvar_over_time": _stdvar_over_time,
    "sum_over_time": _sum_over_time,
    "ts_of_first_over_time": _ts_of_first,
    "ts_of_last_over_time": _ts_of_last,
}
