"""Translates the series references of Prometheus' WAL to those of a head, for many samples at once."""

from itertools import repeat

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.tsdb.core.shapes import Refs
from sextant._systems.prometheus.tsdb.head.index import UNKNOWN


class SeriesRefs:
    """A dictionary with a direct-mapped cache in arrays. Prometheus counts its references up, so few share a slot."""

    def __init__(self) -> None:
        self._refs: dict[int, int] = {}
        self._clear_cache()

    def _clear_cache(self) -> None:
        size = 2 << len(self._refs).bit_length()
        self._cached_keys = np.arange(1, size + 1)  # an empty slot has a key that belongs in the next one
        self._cached_refs: Refs = np.zeros(size, np.int32)

    def get(self, wal_ref: int) -> int:
        """Return the head's reference, or ``UNKNOWN``."""
        return self._refs.get(wal_ref, UNKNOWN)

    def set(self, wal_ref: int, ref: int) -> None:
        self._refs[wal_ref] = ref
        slot = wal_ref % len(self._cached_keys)
        self._cached_keys[slot] = slot + 1

    def get_all(self, wal_refs: NDArray[np.int64]) -> Refs:
        if len(self._cached_keys) < 2 * len(self._refs):
            self._clear_cache()
        slots = wal_refs & (len(self._cached_keys) - 1)
        refs = self._cached_refs.take(slots)
        misses = np.flatnonzero(self._cached_keys.take(slots) != wal_refs)
        if len(misses):
            refs[misses] = list(map(self._refs.get, wal_refs[misses].tolist(), repeat(UNKNOWN)))
            self._cached_keys[slots[misses]] = wal_refs[misses]
            self._cached_refs[slots[misses]] = refs[misses]
        return refs
