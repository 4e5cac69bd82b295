"""Vectorized aggregation of float series by group, for all steps at once.

Where the order of series shows in a result, it is that of ``Groups.order``.
"""

from collections.abc import Callable
from itertools import product
from typing import Final

import numpy as np

from sextant._systems.prometheus.promql.columns.slices import has_negative_zero, row_quantiles
from sextant._systems.prometheus.promql.summation.kahan import KahanSums, added, ordered_sums, split
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Ints, is_full
from sextant._systems.prometheus.promql.values.grouping import Groups
from sextant._systems.prometheus.promql.windows.overtime import float_mean, float_sum

_FEW_TERMS: Final = 32
"""Up to this many samples are added faster one by one than as arrays."""
_FEW_RESULTS: Final = 32
"""Up to this many variances are computed faster one by one than in lockstep."""


def _running_variance(values: list[float]) -> float:
    mean = squares = 0.0
    for count, value in enumerate(values, 1):
        distance = value - mean
        mean += distance / count
        squares += distance * (value - mean)
    return squares / len(values)


def _members(groups: Groups, values: Floats, present: Bools) -> list[list[float]]:
    """Return the samples of each group at a single step."""
    members: list[list[float]] = [[] for _ in range(groups.count)]
    ids, samples, is_present = groups.ids.tolist(), values.ravel().tolist(), present.ravel().tolist()
    for row in groups.order.tolist():
        if is_present[row]:
            members[ids[row]].append(samples[row])
    return members


def _samples_at(groups: Groups, values: Floats, present: Bools, group: int, step: int) -> list[float]:
    rows = groups.rows(group)
    samples: list[float] = values[rows, step][present[rows, step]].tolist()
    return samples


def unordered_sums(groups: Groups, values: Floats, present: Bools, *, is_mean: bool) -> Floats | None:
    """Return the same as ``sums`` or ``group_means`` if the order of the series cannot matter, and otherwise None."""
    if groups.is_distinct:
        return groups.sorted(values + 0.0)  # a sum is never -0
    if values.shape[1] == 1 and len(values) <= _FEW_TERMS:
        return None
    terms = values if is_full(present) else np.where(present, values, 0.0)
    if is_mean and not is_full(np.rint(terms) == terms):
        return None
    count = groups.sizes.item(groups.sizes.argmax())
    largest = max(terms.item(terms.argmax()), -terms.item(terms.argmin()))
    high, low, is_inexact = split(groups.sorted(terms), count * largest, count)
    if is_inexact is not None or (is_mean and low is not None):
        return None
    result = groups.reduce_sorted(np.add, high)
    if low is not None:
        result += groups.reduce_sorted(np.add, low)
    return result / groups.counts(present) if is_mean else result


def sums(groups: Groups, values: Floats, present: Bools) -> Floats:
    """Return the Kahan sum of each aggregation group at each step.

    ``values`` is a matrix of series by steps, and ``present`` masks the cells that have a sample.
    """
    if values.shape[1] == 1 and 0 < len(values) <= _FEW_TERMS:
        return np.array([[float_sum(terms)] for terms in _members(groups, values, present)])
    totals, rests = _kahan_sums(groups, values, present)
    return totals + rests


def group_means(groups: Groups, values: Floats, present: Bools) -> Floats:
    """Return the mean of each aggregation group at each step, also where the sum overflows."""
    if values.shape[1] == 1 and 0 < len(values) <= _FEW_TERMS:
        return np.array([[float_mean(terms or [0.0])] for terms in _members(groups, values, present)])
    totals, rests = _kahan_sums(groups, values, present)
    counts = np.maximum(groups.counts(present), 1.0)
    means: Floats = totals / counts + rests / counts
    if not is_full(is_finite := np.isfinite(totals)):
        is_huge = present & np.isfinite(values) & np.isinf(values * (2 * len(values)))
        for group, step in np.argwhere(~is_finite & groups.any(is_huge)).tolist():
            means[group, step] = float_mean(_samples_at(groups, values, present, group, step))
    return means


def _kahan_sums(groups: Groups, values: Floats, present: Bools) -> KahanSums:
    if not is_full(present):
        values = np.where(present, values, 0.0)
    totals, rests = np.empty((2, groups.count, values.shape[1]))
    for batch, rows in groups.by_size:
        terms = values.take(rows.T, axis=0)  # by member, group and step
        terms[rows.T < 0] = 0.0
        totals[batch], rests[batch] = added(KahanSums(terms[0], np.zeros(terms.shape[1:])), terms[1:])
    return KahanSums(totals, rests)


def extremes(groups: Groups, values: Floats, present: Bools, *, is_max: bool) -> Floats:
    """Return the maximum or minimum of each aggregation group at each step.

    The result is NaN only if the group has no other value. Of 0 and -0, the first wins.
    """
    if not is_full(present):
        values = np.where(present, values, np.nan)
    result = groups.reduce(np.fmax if is_max else np.fmin, values)
    if np.count_nonzero(result) < result.size and has_negative_zero(values):
        ranks = np.where(values == 0, groups.order.argsort()[:, np.newaxis], len(values) - 1)
        first_zeros = np.take_along_axis(values, groups.order[groups.reduce(np.minimum, ranks)], axis=0)
        return np.where(result == 0, first_zeros, result)
    return result


def group_variances(groups: Groups, values: Floats, present: Bools) -> Floats:
    """Return the variance of each aggregation group at each step, by Welford's recurrence."""
    result = np.empty((groups.count, values.shape[1]))
    for batch, rows in groups.by_size:
        if len(batch) * values.shape[1] > _FEW_RESULTS:
            result[batch] = _variances_in_lockstep(values[rows.T], present[rows.T] & (rows.T >= 0)[:, :, np.newaxis])
            continue
        for group, step in product(batch.tolist(), range(values.shape[1])):
            result[group, step] = _running_variance(_samples_at(groups, values, present, group, step) or [0.0])
    return result


def _variances_in_lockstep(members: Floats, present: Bools) -> Floats:
    """Return the variances along the first axis. Only the means need a loop."""
    members = np.where(present, members, 0.0)
    counts = present.cumsum(axis=0, dtype=np.int32)
    divisors = np.where(present, counts, np.inf)  # so that a gap leaves the mean as it is
    means = np.zeros((len(members) + 1, *members.shape[1:]))
    for values, divisor, before, after in zip(members, divisors, means, means[1:], strict=False):
        np.add(before, (values - before) / divisor, after)
    squares = np.where(present, (members - means[:-1]) * (members - means[1:]), 0.0)
    variances: Floats = ordered_sums(squares, axis=0) / counts[-1]
    return variances


def quantiles(groups: Groups, values: Floats, present: Bools, q: Floats) -> Floats:
    """Return the interpolated ``q``-quantile of each aggregation group at each step. NaN sorts lowest.

    ``values`` is a matrix of series by steps, and ``present`` masks the cells that have a sample.
    """
    result, counts = np.empty((groups.count, values.shape[1])), groups.counts(present)
    for batch, rows in groups.by_size:
        members = np.where(present[rows] & (rows >= 0)[:, :, np.newaxis], values[rows], np.inf)
        by_step = members.swapaxes(1, 2).reshape(-1, rows.shape[1])
        found = row_quantiles(by_step, counts[batch].ravel(), np.tile(q, len(batch)))
        result[batch] = found.reshape(len(batch), -1)
    return result


def smallest(
    groups: Groups, keys: Floats, present: Bools, k: Ints, tie_order: Callable[[], Groups] | None = None
) -> Bools:
    """Return a mask of the samples with the ``k`` smallest keys of their group, with a ``k`` for each step.

    NaN ranks last. Ties go to the earlier series of ``groups``, or of the same groups as ``tie_order`` sorts them.
    """
    is_selected, least = present.copy(), k.min()
    tie_groups = None
    for batch, (_, rows) in enumerate(groups.by_size):
        if rows.shape[1] <= least:
            continue
        is_member = rows >= 0
        is_sample = present[rows] & is_member[:, :, np.newaxis]  # by group, member and step
        members = np.where(is_sample, keys[rows], np.nan)
        if k.max() == 1:
            kth = np.fmin.reduce(members, axis=1, keepdims=True)
        else:
            kth = np.sort(members, axis=1)[:, np.clip(k, 1, rows.shape[1]) - 1, np.arange(len(k))][:, np.newaxis]
        is_better = ~(members >= kth) & ~np.isnan(members)
        is_tied = is_sample & ~is_better & ((members == kth) | np.isnan(kth))
        places_left = k - is_better.sum(axis=1, keepdims=True)
        if (is_tied.sum(axis=1, keepdims=True) > places_left).any():
            tie_groups = tie_groups or (tie_order() if tie_order else groups)
            places = groups.order.argsort() - groups.starts[groups.ids]  # of each series in its group
            order = np.where(is_member, places[tie_groups.by_size[batch][1]], np.arange(rows.shape[1]))
            in_order = np.arange(len(rows))[:, np.newaxis], order
            is_tied[in_order] &= is_tied[in_order].cumsum(axis=1) <= places_left
        is_selected[rows[is_member]] = (is_better | is_tied)[is_member]
    return is_selected
