"""The table of vectorized range functions of floats, and those that pick, count or compare samples."""

from functools import partial
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.promql.columns import statistics, sums
from sextant._systems.prometheus.promql.columns.rates import delta, idelta, increase, irate, rate
from sextant._systems.prometheus.promql.columns.slices import has_negative_zero
from sextant._systems.prometheus.promql.columns.windows import ColumnFunction, ColumnWindows
from sextant._systems.prometheus.promql.values.frames import Bools, Floats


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


def _extremes(windows: ColumnWindows, better: np.ufunc, keys: NDArray[Any]) -> NDArray[Any]:
    """Reduce each window of ``keys``, a matrix with an item per sample, with ``np.fmax`` or ``np.fmin``.

    It uses a sparse table: a window is covered by two runs whose length is a power of two.
    """
    (firsts, counts), best = windows.slices(), keys.ravel()
    levels, result = np.frexp(counts)[1], np.zeros(len(counts), keys.dtype)
    for level, is_used in enumerate(np.bincount(levels)[1:].tolist()):
        width = 1 << level
        if level:
            best = better(best[: -width // 2], best[width // 2 :])
        if is_used:
            cells = (levels == level + 1).nonzero()[0]
            starts = firsts[cells]
            result[cells] = better(best[starts], best[starts + (counts[cells] - width)])
    return result.reshape(windows.shape)


def _extreme(better: np.ufunc, windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    values = windows.block.values
    result = _extremes(windows, better, values)
    if np.count_nonzero(result) < result.size and has_negative_zero(values):  # of 0 and -0, the first wins
        columns = np.where(values == 0, np.arange(values.shape[1]), values.shape[1])
        result = np.where(result == 0, windows.at(values, _extremes(windows, np.fmin, columns)), result)
    return result, windows.has(1)


def _ts_of_extreme(sign: int, windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    """Find the time of the last maximum of ``sign`` times the values. Complex numbers are ordered like pairs."""
    keys = np.empty(windows.block.values.shape, np.complex128)
    keys.real, keys.imag = sign * windows.block.values, windows.block.times
    best = _extremes(windows, np.fmax, keys)
    times = np.where(np.isnan(best.real), windows.at(windows.block.times, windows.last), best.imag)
    return times / 1000, windows.has(1)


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
    marks = np.zeros(windows.block.values.shape, dtype=np.bool_)
    marks[:, 1:] = is_counted
    total = windows.total(marks) - windows.at(marks, windows.first)
    return total.astype(np.float64), windows.has(1)


COLUMN_FUNCTIONS: Final[dict[str, ColumnFunction]] = {
    "absent_over_time": _present_over_time,
    "avg_over_time": sums.avg_over_time,
    "changes": _changes,
    "count_over_time": _count_over_time,
    "delta": delta,
    "deriv": statistics.deriv,
    "double_exponential_smoothing": statistics.double_exponential_smoothing,
    "first_over_time": _first_over_time,
    "idelta": idelta,
    "increase": increase,
    "integral": sums.integral,
    "irate": irate,
    "last_over_time": _last_over_time,
    "mad_over_time": statistics.mad_over_time,
    "max_over_time": partial(_extreme, np.fmax),
    "min_over_time": partial(_extreme, np.fmin),
    "predict_linear": statistics.predict_linear,
    "present_over_time": _present_over_time,
    "quantile_over_time": statistics.quantile_over_time,
    "rate": rate,
    "resets": _resets,
    "stddev_over_time": statistics.stddev_over_time,
    "stdvar_over_time": statistics.stdvar_over_time,
    "sum_over_time": sums.sum_over_time,
    "ts_of_first_over_time": _ts_of_first,
    "ts_of_last_over_time": _ts_of_last,
    "ts_of_max_over_time": partial(_ts_of_extreme, 1),
    "ts_of_min_over_time": partial(_ts_of_extreme, -1),
}
"""The range functions of floats, by name. They accept NaN and infinities, so numpy's warnings must be off."""
