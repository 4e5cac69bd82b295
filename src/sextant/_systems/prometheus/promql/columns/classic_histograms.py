"""Vectorized quantiles and fractions of classic histograms."""

from typing import Final

import numpy as np

from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Ints

TOLERANCE: Final = 1e-12
"""Relative difference between adjacent bucket counts that is treated as a rounding error."""


def bucket_quantiles(q: Floats, bounds: Floats, counts: Floats, present: Bools) -> tuple[Floats, Bools]:
    """Return the ``q``-quantile of each classic histogram at each step.

    ``bounds`` are the ``le`` bounds. ``counts`` and the sample mask ``present`` are indexed by histogram, bucket and
    step. Also return a mask of where counts had to be forced to be monotonic.
    """
    height, size, steps = counts.shape
    is_valid = (q >= 0) & (q <= 1)
    is_defined = present[:, -1] & is_valid & (bounds[-1] == np.inf)
    # From here on, a row is a bucket and a column is one histogram at one step.
    counts, present = counts.swapaxes(0, 1).copy().reshape(size, -1), present.swapaxes(0, 1).reshape(size, -1)
    ends, sizes = bounds[:, np.newaxis].repeat(height * steps, axis=1), np.add.reduce(present, axis=0)
    is_defined = is_defined.ravel() & (sizes > 1)
    if len(partial := (is_defined & (sizes < size)).nonzero()[0]):  # move the missing buckets to the end
        order = (~present[:, partial]).argsort(axis=0, kind="stable")
        sources = np.where(present[order, partial], order, size - 1)
        counts[:, partial], ends[:, partial] = counts[sources, partial], bounds[sources]
    was_raised = _make_monotonic(counts, is_defined)
    if len(partial):
        was_raised[order, partial] = was_raised[:, partial] & present[order, partial]
    rank = (q * counts[-1].reshape(height, steps)).ravel()
    result = np.where(is_defined & (counts[-1] != 0), _interpolate(ends, counts, sizes - 1, rank), np.nan)
    was_raised = was_raised.reshape(size, height, steps).swapaxes(0, 1)
    return np.where(is_valid, result.reshape(height, steps), q * np.inf), was_raised


def _make_monotonic(counts: Floats, wanted: Bools) -> Bools:
    """Level the decreases and rounding errors in the ``wanted`` columns of ``counts``. Return where it decreased."""
    was_raised, growth = np.zeros(counts.shape, np.bool_), counts[1:] - counts[:-1]
    is_suspect = (growth <= 3 * TOLERANCE * np.abs(counts[1:])) & (growth != 0) & wanted
    if not np.count_nonzero(is_suspect):
        return was_raised
    columns = is_suspect.any(axis=0).nonzero()[0]
    own = counts[:, columns]
    for bucket in range(int(is_suspect.any(axis=1).argmax()) + 1, len(own)):
        before, count = own[bucket - 1], own[bucket]
        is_close = np.abs(count - before) < TOLERANCE * np.minimum(np.abs(count) + np.abs(before), 1.7e308)
        was_raised[bucket, columns] = is_decrease = (count < before) & ~is_close
        np.copyto(count, before, where=is_close | is_decrease)
    counts[:, columns] = own
    return was_raised


def _interpolate(ends: Floats, counts: Floats, last: Ints, rank: Floats) -> Floats:
    """Return the value of the observation at ``rank`` in each column, whose bucket ``last`` has no upper bound."""
    reaches, columns = counts >= rank, np.arange(len(rank))
    bucket = np.minimum(len(counts) - np.add.reduce(reaches, axis=0), last)
    if np.count_nonzero(reaches[:-1] > reaches[1:]):  # beside NaN, the result depends on Prometheus' binary search
        bucket, high = np.zeros_like(last), last
        for _ in range(len(counts).bit_length()):
            middle = (bucket + high) >> 1
            is_above = ~reaches[middle, columns] & (bucket < high)
            bucket, high = np.where(is_above, middle + 1, bucket), np.where(is_above, high, middle)
    cells, is_first = bucket * len(rank) + columns, bucket == 0
    end, count = ends.take(cells, mode="clip"), counts.take(cells, mode="clip")
    start, before = ends.take(cells - len(rank), mode="clip"), counts.take(cells - len(rank), mode="clip")
    start[is_first] = before[is_first] = 0.0
    inside = start + (end - start) * ((rank - before) / (count - before))
    values: Floats = np.where(bucket == last, start, np.where(is_first & (end <= 0), end, inside))
    return values


def bucket_fractions(lower: Floats, upper: Floats, bounds: Floats, counts: Floats, present: Bools) -> Floats:
    """Return the fraction of each classic histogram's observations between ``lower`` and ``upper``, at each step.

    ``bounds`` are the ``le`` bounds. ``counts`` and the sample mask ``present`` are indexed by histogram, bucket and
    step.
    """
    total = counts[:, -1]
    ranks = [np.minimum(_ranks(value, bounds, counts, present), total) for value in (lower, upper)]
    result = np.where(lower >= upper, 0.0, (ranks[1] - ranks[0]) / total)
    is_defined = present[:, -1] & bool(np.isposinf(bounds[-1])) & (total != 0) & ~np.isnan(lower) & ~np.isnan(upper)
    return np.where(is_defined, result, np.nan)


def _ranks(value: Floats, bounds: Floats, counts: Floats, present: Bools) -> Floats:
    """Estimate how many observations of each classic histogram are below ``value``, at each step."""
    shape = counts[:, 0].shape
    start, count_before, result = np.full(shape, np.nan), np.zeros(shape), counts[:, -1].copy()
    is_pending = np.ones(shape, dtype=np.bool_)
    for bucket, end in enumerate(bounds.tolist()):
        is_present, count = present[:, bucket] & is_pending, counts[:, bucket]
        start = np.where(is_present & np.isnan(start), 0.0 if end > 0 else -np.inf, start)
        is_before = is_present & (start >= value)
        is_inside = is_present & ~is_before & (end > value)
        interpolated = count_before + (count - count_before) * (value - start) / (end - start)
        result = np.where(
            is_before, count_before, np.where(is_inside, np.where(np.isneginf(start), count, interpolated), result)
        )
        is_pending &= ~(is_before | is_inside)
        start, count_before = np.where(is_present, end, start), np.where(is_present, count, count_before)
    return result
