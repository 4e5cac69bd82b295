"""``rate``, ``increase``, ``delta``, ``irate`` and ``idelta`` of all windows at once."""

import numpy as np

from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.values.frames import Bools, Floats


def rate(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    values, present = _extrapolated(windows, is_counter=True)
    return values / (windows.length / 1000), present


def increase(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extrapolated(windows, is_counter=True)


def delta(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extrapolated(windows, is_counter=False)


def without_resets(values: Floats) -> Floats:
    """Return counters that go on counting where they began anew."""
    drops = values[:, 1:] < values[:, :-1]
    if not drops.any():
        return values
    rows = np.flatnonzero(drops.any(axis=1))
    result = values.copy()
    result[rows, 1:] += np.cumsum(np.where(drops[rows], values[rows, :-1], 0.0), axis=1)
    return result


def _extrapolated(windows: ColumnWindows, *, is_counter: bool) -> tuple[Floats, Bools]:
    """Return the change in each window, taken to its borders if samples are near them."""
    counted = without_resets(windows.block.values) if is_counter else windows.block.values
    change = windows.at(counted, windows.last) - windows.at(counted, windows.first)
    first = windows.at(windows.block.times, windows.first)
    last = windows.at(windows.block.times, windows.last)
    with np.errstate(all="ignore"):
        sampled = (last - first) / 1000
        average = sampled / (windows.counts - 1)
        to_start = (first - (windows.moments - windows.length)) / 1000
        to_end = (windows.moments - last) / 1000
        to_start = np.where(to_start >= average * 1.1, average / 2, to_start)
        to_end = np.where(to_end >= average * 1.1, average / 2, to_end)
        if is_counter:
            begin = windows.at(windows.block.values, windows.first)
            to_zero = sampled * (begin / change)
            is_nearer = (change > 0) & (begin >= 0) & (to_zero < to_start)
            to_start = np.where(is_nearer, to_zero, to_start)
        factor = (sampled + to_start + to_end) / sampled
        return change * factor, windows.has(2)


def irate(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    value, before, seconds = _last_two(windows)
    with np.errstate(all="ignore"):
        return np.where(value < before, value, value - before) / seconds, windows.has(2)


def idelta(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    value, before, _seconds = _last_two(windows)
    with np.errstate(all="ignore"):
        return value - before, windows.has(2)


def _last_two(windows: ColumnWindows) -> tuple[Floats, Floats, Floats]:
    last, values, times = windows.last, windows.block.values, windows.block.times
    seconds = (windows.at(times, last) - windows.at(times, last - 1)) / 1000
    return windows.at(values, last), windows.at(values, last - 1), seconds
