"""Kahan-Neumaier summation of arrays, bit for bit.

Prometheus adds terms one after another to a *total*, and the rounding error of each addition to a *rest*. A sum is
``total + rest``, and a mean is ``total / n + rest / n``. ``added`` repeats these additions for many sums at once.

``split`` is quicker, and needs no order. Unless the terms differ by many orders of magnitude, the rest has no rounding
error of its own, so ``total + rest`` is the exact sum, rounded once. Any other way to the exact sum gives the same
bits. This does not hold for a mean, which rounds the total and the rest apart.
"""

from typing import Final, NamedTuple

import numpy as np

from sextant._systems.prometheus.promql.values.frames import Bools, Floats

_CACHED_NUMBERS: Final = 1 << 14
_WIDE_ROW: Final = 256
"""From this width on, a loop over the rows of a matrix is faster than ``cumsum``."""
_LOW_SHARE: Final = 2.0**-50
"""Neither a term's low part nor the error of one addition exceeds this share of the bound given to ``split``."""


class KahanSums(NamedTuple):
    """Running sums and their compensation terms."""

    totals: Floats
    rests: Floats


def added(sums: KahanSums, terms: Floats) -> KahanSums:
    """Add ``terms[0]``, ``terms[1]`` and so on to ``sums``. A term of 0 changes nothing, so it can pad a short sum."""
    totals, rests = sums
    depth = max(_CACHED_NUMBERS // totals.size, 1)
    for start in range(0, len(terms), depth):
        batch = terms[start : start + depth]
        running = _running_totals(totals, batch)
        errors = rounding_errors(running[:-1], batch, running[1:])
        errors[0] += rests
        totals, rests = running[-1], ordered_sums(errors, axis=0)
    return KahanSums(totals, np.where(np.isinf(totals), 0.0, rests))


def _running_totals(totals: Floats, terms: Floats) -> Floats:
    running = np.empty((len(terms) + 1, *totals.shape))
    running[0] = totals
    if totals.size < _WIDE_ROW:
        running[1:] = terms
        return running.cumsum(axis=0)
    for before, term, after in zip(running, terms, running[1:], strict=False):
        np.add(before, term, after)
    return running


def incremented(sums: KahanSums, term: Floats) -> KahanSums:
    """Add one term to each sum."""
    totals = sums.totals + term
    rests = rounding_errors(sums.totals, term, totals)
    rests += sums.rests
    rests[np.isinf(totals)] = 0.0
    return KahanSums(totals, rests)


def rounding_errors(left: Floats, right: Floats, sums: Floats) -> Floats:
    """Return what was lost in rounding ``left + right`` to ``sums``. This is Knuth's TwoSum."""
    right_part = sums - left
    left_part = sums - right_part
    errors: Floats = np.subtract(left, left_part, left_part)
    errors += np.subtract(right, right_part, right_part)
    return errors


def ordered_sums(terms: Floats, axis: int) -> Floats:
    """Add ``terms`` one after another, without compensation. The array is overwritten.

    ``np.sum`` adds in pairs or in order, depending on the array's shape. numpy never reorders a subtraction.
    """
    terms.swapaxes(0, axis)[0] *= -1.0
    sums: Floats = 0.0 - np.subtract.reduce(terms, axis=axis)
    return sums


class Split(NamedTuple):
    """Terms as ``high + low``. The high parts add up without rounding, in any order, and so do the low parts."""

    high: Floats
    low: Floats | None
    """None if all are 0, as for integers."""
    is_inexact: Bools | None
    """A mask of the terms that are too small or too large to be split, or None if there is none."""


def split(terms: Floats, bound: Floats | float, count: int) -> Split:
    """Split terms for sums of at most ``count`` of them, whose magnitudes add up to at most ``bound``."""
    high = _on_grid(terms, bound)
    if high.item(-1) == terms.item(-1) and not np.count_nonzero(high != terms):
        return Split(high, None, None)
    remainder = terms - high
    low = _on_grid(remainder, bound * (count * _LOW_SHARE))
    is_inexact = low != remainder
    return Split(high, low, is_inexact if np.count_nonzero(is_inexact) else None)


def _on_grid(terms: Floats, bound: Floats | float) -> Floats:
    """Round terms to multiples of a power of two so large that all its multiples up to ``bound`` are floats."""
    shift = 8 * bound / 2  # near the largest float this overflows, so that no term is split
    rounded = terms + shift
    rounded -= shift
    return rounded
