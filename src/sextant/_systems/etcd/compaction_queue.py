"""The queue of superseded log rows, in the order in which compaction frees them."""

from array import array
from collections import deque
from typing import Final

_SLICE: Final = 1000
_OVERFLOW: Final = -1


class Garbage:
    """The queue of superseded log rows awaiting deletion, each with the compaction revision that frees it.

    Revisions are added in ascending order.
    """

    def __init__(self) -> None:
        self._thresholds = array("q")
        self._ids = array("q")
        self._head = 0
        # not in the arrays yet: many go there quicker together
        self._new_thresholds: list[int] = []
        self._new_ids: list[int] = []
        # the ids of overflow rows may not fit into the array, which has _OVERFLOW in their places
        self._overflow: deque[int] = deque()

    def __len__(self) -> int:
        return len(self._ids) + len(self._new_ids) - self._head

    def add(self, threshold: int, row: int) -> None:
        if row < 0:
            self._overflow.append(row)
            row = _OVERFLOW
        self._new_thresholds.append(threshold)
        self._new_ids.append(row)
        if len(self._new_ids) >= _SLICE:
            self._gather()

    def extend(self, later: Garbage) -> None:
        self._gather()
        later._gather()
        self._thresholds.extend(later._thresholds[later._head :])
        self._ids.extend(later._ids[later._head :])
        self._overflow.extend(later._overflow)

    def _gather(self) -> None:
        self._thresholds.fromlist(self._new_thresholds)
        self._ids.fromlist(self._new_ids)
        self._new_thresholds.clear()
        self._new_ids.clear()

    def is_due(self, compact_revision: int) -> bool:
        if self._head == len(self._ids):
            self._gather()
        return self._head < len(self._ids) and self._thresholds[self._head] <= compact_revision

    def take(self, compact_revision: int, limit: int) -> list[int]:
        """Remove and return the ids of up to ``limit`` rows that a compaction at ``compact_revision`` frees."""
        self._gather()
        end = self._head
        last = min(len(self._ids), self._head + limit)
        while end < last and self._thresholds[end] <= compact_revision:
            end += 1
        rows = [self._overflow.popleft() if row == _OVERFLOW else row for row in self._ids[self._head : end]]
        self._head = end
        if self._head > 4096 and self._head * 2 > len(self._ids):
            del self._ids[: self._head], self._thresholds[: self._head]
            self._head = 0
        return rows
