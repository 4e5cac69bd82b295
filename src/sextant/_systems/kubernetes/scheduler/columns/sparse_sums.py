"""Sparse per-node sums by key, for host ports, images, volumes and affinity terms."""

from collections.abc import Hashable, Mapping

import numpy as np
from numpy.typing import NDArray

type Numbers = NDArray[np.float64]

DENSE_FROM = 32
"""The number of nodes with a non-zero sum from which a key's dense per-node array is cached once built."""


class SparseSums:
    """Sums by key and node, stored sparsely: a key whose sums are all zero takes no memory."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._sparse: dict[Hashable, dict[int, int]] = {}
        self._dense: dict[Hashable, Numbers] = {}

    def __contains__(self, key: Hashable) -> bool:
        return key in self._sparse

    def add(self, key: Hashable, slot: int, amount: int) -> int:
        """Add ``amount`` to the sum of ``key`` on the node with the index ``slot``, and return the new sum."""
        sums = self._sparse.setdefault(key, {})
        total = sums[slot] = sums.get(slot, 0) + amount
        if (dense := self._dense.get(key)) is not None:
            dense[slot] = total
        if not total:
            del sums[slot]
        if not sums:
            del self._sparse[key]
            self._dense.pop(key, None)
        return total

    def slots(self, key: Hashable) -> Mapping[int, int]:
        """Return the key's non-zero sums by node slot index."""
        return self._sparse.get(key, {})

    def per_node(self, key: Hashable) -> Numbers:
        """Return the key's sum for every slot. Do not modify the result."""
        dense = self._dense.get(key)
        if dense is None:
            sums = self.slots(key)
            dense = np.zeros(self._capacity)
            dense[list(sums)] = list(sums.values())
            if len(sums) >= DENSE_FROM:
                self._dense[key] = dense
        return dense

    def grow(self, capacity: int) -> None:
        self._capacity = capacity
        self._dense.clear()

    def fork(self) -> SparseSums:
        twin = SparseSums(self._capacity)
        twin._sparse = {key: dict(sums) for key, sums in self._sparse.items()}
        return twin
