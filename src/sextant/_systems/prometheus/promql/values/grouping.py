"""Grouping of series by labels, for aggregation and vector matching."""

from collections.abc import Hashable, Iterable, Sequence
from functools import cached_property
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.labels import NAME, Labels
from sextant._systems.prometheus.model.label_sets import filtered
from sextant._systems.prometheus.model.sorting import label_order
from sextant._systems.prometheus.promql.values.label_cache import per_series, reusable

type _Ints = NDArray[np.int64]

RESERVED: Final = frozenset((NAME, "__type__", "__unit__"))
"""The name, type and unit labels, which are dropped by operations that drop the metric name."""


class Groups:
    """A partition of series into ``count`` groups, none of them empty. ``ids`` is the group of each series."""

    def __init__(self, ids: _Ints, count: int, ranking: _Ints | None = None) -> None:
        """``ranking`` lists all rows in the order that they have within their groups. By default they ascend."""
        self.count = count
        self.ids = ids
        self.order = ids.argsort(kind="stable") if ranking is None else ranking[ids[ranking].argsort(kind="stable")]
        """The series' rows, sorted by group."""
        self.sizes = np.bincount(ids, minlength=count)
        self.starts = self.sizes.cumsum() - self.sizes
        """Where each group begins in ``order``."""
        self.is_distinct = count == len(ids)
        """Whether each series is alone in its group."""
        self._is_sorted = not np.count_nonzero(self.order[1:] < self.order[:-1])

    @classmethod
    def of(cls, keys: Iterable[Hashable]) -> Groups:
        """Group series with equal keys. Groups are numbered in the order of their first series."""
        numbers: dict[Hashable, int] = {}
        return cls(numbered(keys, numbers), len(numbers))

    @property
    def firsts(self) -> _Ints:
        """The row of each group's first series."""
        rows: _Ints = self.order[self.starts]
        return rows

    def rows(self, group: int) -> _Ints:
        return self.order[self.starts[group] : self.starts[group] + self.sizes[group]]

    @cached_property
    def by_size(self) -> list[tuple[_Ints, _Ints]]:
        """Batches of groups of similar size: their indexes, and a matrix of their series' rows, padded with -1."""
        classes, batches = np.frexp(self.sizes - 1)[1], []
        for size_class in np.bincount(classes).nonzero()[0].tolist():
            groups = (classes == size_class).nonzero()[0]
            sizes = self.sizes[groups, np.newaxis]
            positions = np.arange(sizes.max())
            rows = self.order.take(self.starts[groups, np.newaxis] + positions, mode="clip")
            batches.append((groups, np.where(positions < sizes, rows, -1)))
        return batches

    def sorted(self, values: NDArray[Any]) -> NDArray[Any]:
        return values if self._is_sorted else values.take(self.order, axis=0)

    def reduce(self, function: np.ufunc, values: NDArray[Any]) -> NDArray[Any]:
        """Reduce the rows of each group to one. The result may be ``values`` itself."""
        return self.reduce_sorted(function, self.sorted(values))

    def reduce_sorted(self, function: np.ufunc, values: NDArray[Any]) -> NDArray[Any]:
        """Do as ``reduce`` does, for rows that are ``sorted`` already."""
        if self.is_distinct:
            return values
        if values.size > len(values) and not np.count_nonzero(self.sizes - self.sizes[0]):  # faster on wide rows
            return np.asarray(function.reduce(values.reshape(self.count, -1, values.shape[1]), axis=1))
        return function.reduceat(values, self.starts, axis=0)

    def counts(self, present: NDArray[np.bool_]) -> _Ints:
        """Return how many series of each group have a sample, by step."""
        if np.count_nonzero(present) == present.size:
            return self.sizes[:, np.newaxis].repeat(present.shape[1], axis=1)
        return self.reduce(np.add, present).astype(np.int64, copy=False)

    def any(self, present: NDArray[np.bool_]) -> NDArray[np.bool_]:
        """Return whether any series of each group has a sample, by step."""
        if np.count_nonzero(present) == present.size:
            return present[: self.count].copy()
        return self.reduce(np.logical_or, present)

    def overlap(self, present: NDArray[np.bool_]) -> bool:
        """Whether two series of a group have a sample at the same step."""
        return not self.is_distinct and bool(np.count_nonzero(self.any(present)) < np.count_nonzero(present))


def numbered(keys: Iterable[Hashable], numbers: dict[Any, int]) -> _Ints:
    """Return the number of each key in ``numbers``, to which new keys are added."""
    return np.array([numbers.setdefault(key, len(numbers)) for key in keys], np.int64)


@reusable
def group_by(keys: list[Labels]) -> tuple[Groups, list[Labels]]:
    """Group series with equal keys. Return the groups and their keys, in the order of their first series."""
    numbers: dict[Labels, int] = {}
    return Groups(numbered(keys, numbers), len(numbers)), list(numbers)


@reusable
def in_label_order(series: list[Labels], groups: Groups) -> Groups:
    """Sort the series of each group by their labels, as Prometheus' blocks do.

    The order of a frame's rows depends on the time range that was read, so no value may depend on it.
    """
    return groups if groups.is_distinct else Groups(groups.ids, groups.count, np.array(label_order(series)))


def grouping_keys(series: list[Labels], names: Sequence[str], *, is_without: bool) -> list[Labels]:
    """Return each series' labels ``names``, as for ``by`` and ``on``, or else all but those and the reserved ones."""
    if is_without:
        return drop_labels(series, RESERVED.union(names))
    return keep_labels(series, frozenset(names)) if names else [()] * len(series)


@per_series
def keep_labels(series: list[Labels], names: frozenset[str]) -> list[Labels]:
    return filtered(series, names, keeps=True)


@per_series
def drop_labels(series: list[Labels], names: frozenset[str]) -> list[Labels]:
    return filtered(series, names, keeps=False)
