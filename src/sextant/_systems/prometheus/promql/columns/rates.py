"""Vectorized ``rate``, ``increase``, ``delta``, ``irate`` and ``idelta``."""

from typing import NamedTuple

import numpy as np

from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.promql.columns.slices import in_batches
from sextant._systems.prometheus.promql.columns.windows import ColumnWindows
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Ints
from sextant._systems.prometheus.promql.values.samples import NEVER


def rate(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extrapolated(windows, is_counter=True, seconds=windows.length / 1000)


def increase(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extrapolated(windows, is_counter=True)


def delta(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _extrapolated(windows, is_counter=False)


def add_resets(windows: ColumnWindows, change: Floats) -> None:
    """Add to the ``change`` in each window the values before its counter resets, one after another."""
    block = windows.block
    is_reset = block.values[:, 1:] < block.values[:, :-1]
    if block.counts is not None:
        is_reset &= block.times[:, 1:] != NEVER
    resets, width = is_reset.ravel().nonzero()[0], is_reset.shape[1]
    if not len(resets):
        return
    owners, columns = np.divmod(resets, width)
    lost, rows = block.values[owners, columns], owners[run_starts(owners)]
    own = slice(None) if len(windows.first) == 1 else rows
    starts = windows.first[own] + (rows * width)[:, np.newaxis]
    firsts = resets.searchsorted(starts).ravel()
    counts = resets.searchsorted(starts + (windows.counts[own] - 1)).ravel() - firsts
    affected, corrected = (counts > 0).nonzero()[0], change[rows]
    for batch in in_batches(firsts[affected], counts[affected]):
        terms, cells = batch.pad(batch.rows(lost)), affected[batch.places]
        terms[:, 0] += corrected.take(cells)
        corrected.put(cells, terms.cumsum(axis=1)[:, -1])
    change[rows] = corrected


def _extrapolated(windows: ColumnWindows, *, is_counter: bool, seconds: float = 1.0) -> tuple[Floats, Bools]:
    """Return the change in each window, and a mask of the valid results, for ``rate``, ``increase`` and ``delta``.

    The change is extrapolated to the window boundaries if samples are near them, and divided by ``seconds``.
    ``is_counter`` corrects it for counter resets.
    """
    begin = windows.at(windows.block.values, windows.first)
    change = windows.at(windows.block.values, windows.last) - begin
    if is_counter:
        add_resets(windows, change)
    factors = extrapolation_factors(windows, begin if is_counter else None, change)
    return change * (factors / seconds), windows.has(2)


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
    np.putmask(to_start, to_start >= threshold, half)
    np.putmask(to_end, to_end >= threshold, half)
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
    return np.where(value < before, value, value - before) / seconds, windows.has(2)


def idelta(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    value, before, _seconds = _last_two(windows)
    return value - before, windows.has(2)


def _last_two(windows: ColumnWindows) -> tuple[Floats, Floats, Floats]:
    last, values, times = windows.last, windows.block.values, windows.block.times
    seconds = (windows.at(times, last) - windows.at(times, last - 1)) / 1000
    return windows.at(values, last), windows.at(values, last - 1), seconds
