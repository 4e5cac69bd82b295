"""Slices of an array, which may overlap and differ in length, as the rows of matrices, and their sums and quantiles."""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.promql.values.frames import Floats, Ints

BATCH_CELLS: Final = 1 << 15
"""About how many numbers a matrix has at most, so that it fits the CPU cache."""


class Slices(NamedTuple):
    """A batch of non-empty slices, the longest first."""

    places: Ints
    """The index of each slice among those of all batches."""
    firsts: Ints
    counts: Ints

    def rows(self, source: NDArray[Any]) -> NDArray[Any]:
        """Copy the slices of a contiguous vector into a matrix. What follows the end of a slice is arbitrary."""
        width = self.counts.item(0)
        if self.firsts.max() + width > len(source):
            return source.take(self.firsts[:, np.newaxis] + np.arange(width), mode="clip")
        shape, strides = (len(source) - width + 1, width), (source.itemsize, source.itemsize)
        rows: NDArray[Any] = np.ndarray(shape, source.dtype, source, 0, strides)[self.firsts]
        return rows

    def pad(self, rows: Floats, padding: float = 0.0) -> Floats:
        """Overwrite what follows the end of each slice in ``rows``, and return them."""
        width, shortest = self.counts.item(0), self.counts.item(-1)
        if shortest < width:
            rows[:, shortest:][np.arange(shortest, width) >= self.counts[:, np.newaxis]] = padding
        return rows


def in_batches(firsts: Ints, counts: Ints, item_size: int = 1) -> Iterator[Slices]:
    """Yield the non-empty slices in batches of similar length, so that a long slice does not widen the others.

    ``item_size`` is how many numbers each item of a slice stands for.
    """
    order = (-counts).argsort(kind="stable")[: np.count_nonzero(counts)]
    start = 0
    while start < len(order):
        places = order[start : start + max(BATCH_CELLS // (counts.item(order[start]) * item_size), 1)]
        yield Slices(places, firsts[places], counts[places])
        start += len(places)


def running_sums(rows: Floats) -> tuple[Floats, Floats]:
    """Return the running sums along the second axis, and the exact rounding error of each addition."""
    totals, errors = rows.cumsum(axis=1), np.zeros(rows.shape)
    before, after = totals[:, :-1], totals[:, 1:]
    taken = after - before
    np.add(before - (after - taken), rows[:, 1:] - taken, out=errors[:, 1:])
    return totals, errors


def kahan_sums(rows: Floats) -> tuple[Floats, Floats]:
    """Return the sums along the second axis and their compensation terms, bit for bit as Kahan-Neumaier's loop."""
    totals, errors = running_sums(rows)
    # numpy sums pairwise only along the last axis.
    rests = errors.cumsum(axis=1)[:, -1] if rows.ndim == 2 else errors.sum(axis=1)
    return totals[:, -1], np.where(np.isinf(totals[:, -1]), 0.0, rests)


def kahan_quotients(rows: Floats, divisors: NDArray[Any]) -> Floats:
    """Return the sums along the second axis divided by ``divisors``. A mean is finite even if its sum overflows."""
    totals, rests = kahan_sums(rows)
    quotients: Floats = totals / divisors + rests / divisors
    if np.count_nonzero(is_finite := np.isfinite(totals)) < totals.size:
        totals, rests = kahan_sums(rows / divisors[:, np.newaxis])
        return np.where(is_finite, quotients, totals + rests)
    return quotients


def row_quantiles(rows: Floats, counts: Ints, q: Floats | float) -> Floats:
    """Sort ``rows`` in place, and return the interpolated ``q``-quantile of each. NaN ranks lowest.

    A row has ``counts`` samples and is padded with +Inf. A ``q`` outside [0, 1] gives the infinity of its sign.
    """
    rows.sort(axis=1)
    is_valid = (q >= 0) & (q <= 1)
    rank = np.where(is_valid, q, 0.0) * (counts - 1)
    lower = rank.astype(np.int64)
    weight = rank - lower
    # numpy sorts NaN last, which is where negative indexes lead.
    if len(with_nan := np.isnan(rows[:, -1]).nonzero()[0]):
        lower[with_nan] -= np.count_nonzero(np.isnan(rows[with_nan]), axis=1)
    each = np.arange(len(rows))
    low, high = rows[each, lower], rows[each, lower + (weight > 0)]
    return np.where(is_valid, np.where(weight == 0, low, low * (1 - weight) + high * weight), q * np.inf)
