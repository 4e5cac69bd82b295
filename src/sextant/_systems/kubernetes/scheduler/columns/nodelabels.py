"""Dictionary-encoded node labels and taints, so that a rule is evaluated per distinct value, not per node."""

from collections.abc import Callable, Iterable, Mapping

import numpy as np
from numpy.typing import NDArray

from sextant._shared.kube.apimachinery.labels import Requirement

MISSING = 0
"""The value id of nodes that lack the label."""

MAX_TABLES = 512


class ValueColumn[V]:
    """A dictionary-encoded column: each node slot holds the id of its value. Ids are never reused."""

    __slots__ = ("_id_of", "_present", "_tables", "ids", "values")

    def __init__(self, capacity: int, missing: V) -> None:
        self.ids: NDArray[np.intp] = np.zeros(capacity, dtype=np.intp)
        self.values: list[V] = [missing]
        self._id_of: dict[V, int] = {missing: MISSING}
        self._present: tuple[bytes, NDArray[np.bool_]] | None = None
        self._tables: dict[object, NDArray[np.float64]] = {}

    def set(self, slot: int, value: V) -> None:
        number = self._id_of.get(value)
        if number is None:
            number = self._id_of[value] = len(self.values)
            self.values.append(value)
        self.ids[slot], self._present = number, None

    def clear(self, slot: int) -> None:
        self.ids[slot], self._present = MISSING, None

    def grow(self, added: int) -> None:
        self.ids = np.concatenate([self.ids, np.zeros(added, dtype=np.intp)])

    def fork(self) -> ValueColumn[V]:
        twin: ValueColumn[V] = ValueColumn(0, self.values[0])
        twin.ids, twin.values, twin._id_of = self.ids.copy(), self.values.copy(), self._id_of.copy()
        return twin

    def among(self, values: Iterable[V]) -> NDArray[np.bool_]:
        """Return the mask of the node slots whose value is one of ``values``."""
        table = np.zeros(len(self.values), dtype=np.bool_)
        table[[self._id_of[value] for value in values if value in self._id_of]] = True
        return table[self.ids]

    def sums(self, counts: NDArray[np.float64]) -> NDArray[np.float64]:
        """Sum the per-node ``counts`` over the nodes that share a value in this column, for example a zone.

        The result is indexed by value id.
        """
        at = (counts > 0).nonzero()[0]
        return np.bincount(self.ids[at], counts[at], len(self.values)).astype(np.float64, copy=False)

    def present(self, slots: NDArray[np.bool_]) -> NDArray[np.bool_]:
        """Return, for each value id, whether any of the given nodes has that value. The last result is cached."""
        key = slots.tobytes()
        if self._present is None or self._present[0] != key:
            self._present = key, np.bincount(self.ids[slots], minlength=len(self.values)) > 0
        return self._present[1]

    def judge(self, key: object, rule: Callable[[V], float]) -> NDArray[np.float64]:
        """Evaluate ``rule`` once per distinct value and return the result for each node.

        Results are cached under ``key``.
        """
        key = key, getattr(rule, "__code__", None)  # two plug-ins may choose the same name
        table = self._tables.get(key)
        known = 0 if table is None else len(table)
        if table is None or known < len(self.values):
            added = np.array([rule(value) for value in self.values[known:]], dtype=np.float64)
            if len(self._tables) > MAX_TABLES:
                self._tables.clear()
            table = self._tables[key] = added if table is None else np.concatenate([table, added])
        judged: NDArray[np.float64] = table[self.ids]
        return judged


type LabelColumn = ValueColumn[str | None]


def satisfying(column: LabelColumn, requirement: Requirement) -> NDArray[np.bool_]:
    """Return the mask of slots whose label satisfies ``requirement``."""
    if requirement.operator in ("=", "in"):
        return column.among(requirement.values)
    if requirement.operator == "notin":
        return ~column.among(requirement.values)

    def holds(value: str | None) -> float:
        labels: Mapping[str, str] = {} if value is None else {requirement.key: value}
        return float(requirement.matches(labels))

    found: NDArray[np.bool_] = column.judge(requirement, holds) > 0
    return found
