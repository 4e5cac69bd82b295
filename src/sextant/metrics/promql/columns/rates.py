"""Vectorized ``rate``, ``increase``, ``delta``, ``irate`` and ``idelta``."""

from typing import NamedTuple

import numpy as np

from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.values.frames import Bools, Floats, Ints
from sextant.metrics.promql.values.samples import NEVER

_FEW_RESETS = 16
"""The most counter resets per window that are summed directly.

Prefix sums, the alternative, lose precision to large earlier values.
"""


def rate(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extrapolated(windows, is_counter=True, seconds=windows.length / 1000)


def increase(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extrapolated(windows, is_counter=True)


def delta(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extrapolated(windows, is_counter=False)


def _lost_in_resets(windows: ColumnWindows) -> Floats | float:
    """Return each window's counter reset correction: the sum of the values before resets, or exactly 0."""
    values = windows.block.values
    drops = values[:, 1:] < values[:, :-1]
    if windows.block.counts is not None:
        drops &= windows.block.times[:, 1:] != NEVER
    if not drops.any():
        return 0.0
    columns = np.flatnonzero(drops.any(axis=0))
    amounts = np.where(drops[:, columns], values[:, columns], 0.0)
    first, last = np.searchsorted(columns, windows.first), np.searchsorted(columns, windows.last)
    if (limit := int((last - first).max())) > _FEW_RESETS:
        sums = np.zeros((len(values), len(columns) + 1), np.longdouble)
        np.cumsum(amounts, axis=1, dtype=np.longdouble, out=sums[:, 1:])
        return np.asarray(windows.at(sums, last) - windows.at(sums, first), np.float64)
    lost = np.zeros(windows.shape)
    for place in range(limit):
        lost += windows.at(amounts, first + place) * (first + place < last)
    return lost


def _extrapolated(windows: ColumnWindows, *, is_counter: bool, seconds: float = 1.0) -> tuple[Floats, Bools]:
    """Return the change in each window, and a mask of the valid results, for ``rate``, ``increase`` and ``delta``.

    The change is extrapolated to the window boundaries if samples are near them, and divided by ``seconds``.
    ``is_counter`` corrects it for counter resets.
    """
    begin = windows.at(windows.block.values, windows.first)
    change = windows.at(windows.block.values, windows.last) - begin
    if is_counter:
        change += _lost_in_resets(windows)
    factors = extrapolation_factors(windows, begin if is_counter else None, change)
    with np.errstate(all="ignore"):
        return change * (factors / seconds), windows.has(2)


@np.errstate(all="ignore")
def extrapolation_factors(windows: ColumnWindows, begin: Floats | None, change: Floats) -> Floats:
    """Return the factors that extrapolate the ``change`` in each window to its boundaries.

    ``begin`` is the first value of a counter in each window. A counter is not extrapolated below zero.
    """
    first = windows.at(windows.block.times, windows.first)
    last = windows.at(windows.block.times, windows.last)
    found = extrapolation(first, last, windows.counts, windows.moments, windows.length)
    return found.factors if begin is None else limited_factors(found, begin, change)


class Extrapolation(NamedTuple):
    """The seconds between each window's first and last sample, and those added before and after them."""

    sampled: Floats
    to_start: Floats
    to_end: Floats
    factors: Floats


def extrapolation(first: Ints, last: Ints, counts: Ints, moments: Ints, length: int) -> Extrapolation:
    """Extrapolate windows that end at ``moments`` and have ``counts`` samples from the time ``first`` to ``last``."""
    sampled = (last - first) / 1000
    average = sampled / (counts - 1)
    threshold, half = average * 1.1, average / 2
    to_start = (first - (moments - length)) / 1000
    to_end = (moments - last) / 1000
    to_start = np.where(to_start >= threshold, half, to_start)
    to_end = np.where(to_end >= threshold, half, to_end)
    return Extrapolation(sampled, to_start, to_end, (sampled + to_start + to_end) / sampled)


def limited_factors(found: Extrapolation, begin: Floats, change: Floats) -> Floats:
    """Return the factors of an extrapolation that stops where a counter, which starts at ``begin``, would be zero."""
    to_zero = found.sampled * (begin / change)
    is_nearer = to_zero < found.to_start
    if not np.count_nonzero(is_nearer):
        return found.factors
    to_start = np.where(is_nearer & (change > 0) & (begin >= 0), to_zero, found.to_start)
    factors: Floats = (found.sampled + to_start + found.to_end) / found.sampled
    return factors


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
