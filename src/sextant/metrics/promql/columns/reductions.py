"""Vectorized aggregation of float series by group, for all steps at once."""

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Final

import numpy as np

from sextant.metrics.promql.values.frames import Bools, Floats, Ints, is_full
from sextant.metrics.promql.windows.overtime import float_mean, float_sum

FEW_SAMPLES: Final = 512
"""The most samples of an instant query that are summed one by one, in Prometheus' order.

Rule unit tests compare results to the last bit, so the rounding must match.
"""


class Groups:
    """The groups of an aggregation: the series' row indexes, sorted by group."""

    def __init__(self, ids: Ints, count: int) -> None:
        self.count = count
        self.ids = ids
        self.order = np.argsort(ids, kind="stable")
        self.sizes = np.bincount(ids, minlength=count)
        self.starts = np.concatenate(([0], np.cumsum(self.sizes)[:-1]))
        self._is_sorted = bool((self.order == np.arange(len(ids))).all())

    def sorted(self, values: Floats) -> Floats:
        return values if self._is_sorted else values[self.order]

    def counts(self, present: Bools) -> Ints:
        """Return how many series of each group have a sample, by step."""
        if is_full(present):
            return self.sizes[:, np.newaxis].repeat(present.shape[1], axis=1)
        ordered = present if self._is_sorted else present[self.order]
        counts: Ints = np.add.reduceat(ordered, self.starts, axis=0, dtype=np.int64)
        return counts

    def members(self) -> Iterator[tuple[Ints, Ints]]:
        """For each n, yield the aggregation groups that have an n-th series, and the row indexes of those series."""
        by_size = np.argsort(-self.sizes, kind="stable")
        largest = int(self.sizes.max(initial=0))
        for position in range(largest):
            groups = by_size[: int((self.sizes > position).sum())]
            yield groups, self.order[self.starts[groups] + position]


def groups_of(ids: Ints, count: int) -> Groups:
    """Return the ``count`` groups of series with the group indexes ``ids``. Small ones are shared between queries."""
    return _small_groups(ids.tobytes(), count) if len(ids) <= FEW_SAMPLES else Groups(ids, count)


@lru_cache(maxsize=64)
def _small_groups(ids: bytes, count: int) -> Groups:
    return Groups(np.frombuffer(ids, np.int64), count)


def _is_small(values: Floats) -> bool:
    return values.shape[1] == 1 and values.size <= FEW_SAMPLES


def _one_by_one(groups: Groups, values: Floats, present: Bools, reduce: Callable[[list[float]], float]) -> Floats:
    members: list[list[float]] = [[] for _ in range(groups.count)]
    for group, value in zip(groups.ids[present[:, 0]].tolist(), values[present].tolist(), strict=True):
        members[group].append(value)
    return np.array([reduce(found) if found else 0.0 for found in members]).reshape(-1, 1)


def _running_variance(values: list[float]) -> float:
    mean = squares = 0.0
    for count, value in enumerate(values, 1):
        distance = value - mean
        mean += distance / count
        squares += distance * (value - mean)
    return squares / len(values)


def sums(groups: Groups, values: Floats, present: Bools) -> Floats:
    """Return the sum of each aggregation group at each step, as accurate as Kahan summation.

    ``values`` is a matrix of series by steps, and ``present`` masks the cells that have a sample.
    """
    if _is_small(values):
        return _one_by_one(groups, values, present, float_sum)
    if not is_full(present):
        values = np.where(present, values, 0.0)
    with np.errstate(all="ignore"):
        if groups.count and (values.min(initial=0.0) >= 0 or values.max(initial=0.0) <= 0):
            plain: Floats = np.add.reduceat(groups.sorted(values), groups.starts, axis=0)
            return plain
        total = np.zeros((groups.count, values.shape[1]))
        rest = np.zeros_like(total)
        for chosen, rows in groups.members():
            total[chosen], rest[chosen] = compensated_columns(values[rows], total[chosen], rest[chosen])
        return np.where(np.isinf(total), total, total + rest)


def compensated_columns(increment: Floats, total: Floats, rest: Floats) -> tuple[Floats, Floats]:
    """Add ``increment`` to ``total`` element-wise, as one step of Kahan summation.

    Return the new totals and the new compensation terms. ``rest`` holds the previous compensation terms.
    """
    new = total + increment
    is_larger = np.abs(total) >= np.abs(increment)
    lost = np.where(is_larger, (total - new) + increment, (increment - new) + total)
    return new, np.where(np.isinf(new), 0.0, rest + lost)


def means(groups: Groups, values: Floats, present: Bools, counts: Ints) -> Floats:
    if _is_small(values):
        return _one_by_one(groups, values, present, float_mean)
    result = sums(groups, values, present) / counts
    overflown = np.isinf(result)
    if np.count_nonzero(overflown):
        for group, column in np.argwhere(overflown).tolist():
            rows = _rows(groups, group)
            used = values[rows, column][present[rows, column]]
            if np.isfinite(used).all():
                result[group, column] = float_mean(used.tolist())
    return result


def _rows(groups: Groups, group: int) -> Ints:
    start = groups.starts[group]
    return groups.order[start : start + groups.sizes[group]]


def extremes(groups: Groups, values: Floats, present: Bools, *, is_max: bool) -> Floats:
    """Return the maximum or minimum of each aggregation group at each step.

    The result is NaN only if the group has no other value.
    """
    if not is_full(present):
        values = np.where(present, values, np.nan)
    function = np.fmax if is_max else np.fmin
    result: Floats = function.reduceat(groups.sorted(values), groups.starts, axis=0)
    return result


def variances(groups: Groups, values: Floats, present: Bools, counts: Ints) -> Floats:
    """Return the variance of each aggregation group at each step. Equal values give exactly zero.

    ``present`` masks the ``values`` that are samples, and ``counts`` is their number by group and step.
    """
    if _is_small(values):
        return _one_by_one(groups, values, present, _running_variance)
    with np.errstate(all="ignore"):
        distances = values - extremes(groups, values, present, is_max=False)[groups.ids]
        averages = sums(groups, distances, present) / counts
        squares = np.where(present, (distances - averages[groups.ids]) ** 2, 0.0)
        return sums(groups, squares, present) / counts


def quantiles(groups: Groups, values: Floats, present: Bools, q: Floats) -> Floats:
    """Return the interpolated ``q``-quantile of each aggregation group at each step. NaN sorts lowest.

    ``values`` is a matrix of series by steps, and ``present`` masks the cells that have a sample.
    """
    result = np.empty((groups.count, values.shape[1]))
    for group in range(groups.count):
        rows = _rows(groups, group)
        result[group] = column_quantiles(values[rows], present[rows], q)
    return result


def column_quantiles(values: Floats, present: Bools, q: Floats) -> Floats:
    """Return the ``q``-quantile across series at each step (column), using only the samples that are present."""
    is_nan = np.isnan(values) & present
    ordered = np.sort(np.where(present, np.where(is_nan, -np.inf, values), np.inf), axis=0)
    counts, nans = present.sum(axis=0), is_nan.sum(axis=0)
    with np.errstate(all="ignore"):
        rank = np.where((q >= 0) & (q <= 1), q, 0.0) * (counts - 1)
        lower = np.clip(np.floor(rank), 0, None).astype(np.int64)
        upper = np.minimum(lower + 1, np.maximum(counts - 1, 0))
        weight = rank - lower
        columns = np.arange(values.shape[1])
        low = np.where(lower < nans, np.nan, ordered[lower, columns])
        high = np.where(upper < nans, np.nan, ordered[upper, columns])
        found = np.where(weight == 0, low, low * (1 - weight) + high * weight)
    found = np.where(q < 0, -np.inf, np.where(q > 1, np.inf, found))
    return np.where(np.isnan(q) | (counts == 0), np.nan, found)
