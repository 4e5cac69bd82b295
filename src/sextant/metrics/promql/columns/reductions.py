"""Vectorized aggregation of float series by group, for all steps at once."""

from collections.abc import Callable
from typing import Final

import numpy as np

from sextant.metrics.promql.columns.slices import row_quantiles
from sextant.metrics.promql.values.frames import Bools, Floats, Ints, is_full
from sextant.metrics.promql.values.grouping import Groups
from sextant.metrics.promql.windows.overtime import float_mean, float_sum

FEW_SAMPLES: Final = 512
"""The most samples of an instant query that are evaluated one by one, in Prometheus' order.

Rule unit tests compare results to the last bit, so the rounding must match.
"""
_FEW_TERMS: Final = 32
"""Up to this many samples are added faster one by one than as arrays."""
_MAX_CANCELLATION: Final = 16
"""A range query's sum is compensated if the magnitudes of its terms add up to more than this many times the sum."""
_TINY: Final = 2.0**-36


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
    for group, (value,), (is_present,) in zip(groups.ids.tolist(), values.tolist(), present.tolist(), strict=True):
        if is_present:
            members[group].append(value)
    return members


def sums(groups: Groups, values: Floats, present: Bools) -> Floats:
    """Return the sum of each aggregation group at each step, compensated in instant queries and where terms cancel.

    ``values`` is a matrix of series by steps, and ``present`` masks the cells that have a sample.
    """
    if values.shape[1] == 1 and 0 < len(values) <= _FEW_TERMS:
        return np.array([[float_sum(terms)] for terms in _members(groups, values, present)])
    totals, rests = _compensated_sums(groups, values, present)
    return totals if rests is None else _recomputed(totals + rests, groups, values, present, float_sum)


def group_means(groups: Groups, values: Floats, present: Bools) -> Floats:
    """Return the mean of each aggregation group at each step, also where the sum overflows."""
    totals, rests = _compensated_sums(groups, values, present)
    counts = np.maximum(groups.counts(present), 1)
    result = totals / counts if rests is None else totals / counts + rests / counts
    return _recomputed(result, groups, values, present, float_mean)


def _compensated_sums(groups: Groups, values: Floats, present: Bools) -> tuple[Floats, Floats | None]:
    """Return the plain sums, and their rounding errors unless those are negligible.

    An instant query always gets them, and is summed in Prometheus' order, as rule unit tests compare to the last bit.
    An error is NaN if it is unknown: near overflow, and where huge terms cancel out and leave only tiny ones.
    """
    if not is_full(present):
        values = np.where(present, values, 0.0)
    is_instant = values.shape[1] == 1

    def add(terms: Floats) -> Floats:
        if is_instant:
            return np.asarray(np.bincount(groups.ids, terms[:, 0]), np.float64)[:, np.newaxis]
        return groups.reduce(np.add, terms)

    if groups.is_distinct:
        return groups.reduce(np.add, values) + 0.0, None
    totals, has_negatives = add(values), np.count_nonzero(values < 0)
    magnitudes = add(np.abs(values)) if has_negatives else totals
    if not is_instant and not (has_negatives and (magnitudes / _MAX_CANCELLATION > np.abs(totals)).any()):
        return totals, None
    # Error-free extraction: adding and subtracting a larger number rounds the terms so that their sum is exact.
    shifts = (4 * magnitudes).take(groups.ids, axis=0)
    rounded = (values + shifts) - shifts
    rests = (add(rounded) - totals) + add(values - rounded)
    if has_negatives and (is_cancelled := np.abs(totals) < magnitudes * _TINY).any():
        rests[is_cancelled & groups.any((values != 0) & (np.abs(values) < shifts * _TINY))] = np.nan
    return totals, np.where(np.isfinite(totals), rests, 0.0)


def _recomputed(
    result: Floats, groups: Groups, values: Floats, present: Bools, reduce: Callable[[list[float]], float]
) -> Floats:
    """Compute anew, one by one, the results that are not finite although all their samples are."""
    is_finite = np.isfinite(result)
    if not is_full(is_finite):
        for group, column in np.argwhere(~(is_finite | groups.any(present & ~np.isfinite(values)))).tolist():
            rows = groups.rows(group)
            result[group, column] = reduce(values[rows, column][present[rows, column]].tolist())
    return result


def extremes(groups: Groups, values: Floats, present: Bools, *, is_max: bool) -> Floats:
    """Return the maximum or minimum of each aggregation group at each step.

    The result is NaN only if the group has no other value.
    """
    if not is_full(present):
        values = np.where(present, values, np.nan)
    return groups.reduce(np.fmax if is_max else np.fmin, values)


def group_variances(groups: Groups, values: Floats, present: Bools) -> Floats:
    """Return the variance of each aggregation group at each step. Equal values give exactly zero."""
    if values.shape[1] == 1 and values.size <= FEW_SAMPLES:
        return np.array([[_running_variance(found) if found else 0.0] for found in _members(groups, values, present)])
    counts = groups.counts(present)
    distances = values - extremes(groups, values, present, is_max=False)[groups.ids]
    averages = sums(groups, distances, present) / counts
    return sums(groups, (distances - averages[groups.ids]) ** 2, present) / counts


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


def smallest(groups: Groups, keys: Floats, present: Bools, k: Ints) -> Bools:
    """Return a mask of the samples with the ``k`` smallest keys of their group, with a ``k`` for each step.

    NaN ranks last, and ties go to the earlier series.
    """
    is_selected, least = present.copy(), k.min()
    for _, rows in groups.by_size:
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
            is_tied &= is_tied.cumsum(axis=1) <= places_left
        is_selected[rows[is_member]] = (is_better | is_tied)[is_member]
    return is_selected
