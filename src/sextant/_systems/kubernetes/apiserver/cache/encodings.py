"""Keeps the encodings of the watch caches' current objects, so that each revision is encoded once.

An entry leaves when its object changes. Lists scan all objects in order, so under LRU a collection just over the
budget would never hit. Instead a full budget admits nothing new, until a representation that nobody uses can go whole.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject

BUDGET_BYTES: Final = 128 * 1024 * 1024
IDLE_SECONDS: Final = 60.0
_ENTRY_BYTES: Final = 100
"""What an entry takes beyond its data."""

type Encode = Callable[[StoredObject], bytes]


@dataclass(eq=False, slots=True)
class _Representation:
    """The objects of one resource in one API version and format."""

    entries: dict[StoredObject, bytes] = field(default_factory=dict)
    size: int = 0
    is_used: bool = True


class EncodingBudget:
    """The memory that the encodings of all resources of a server may take."""

    def __init__(self, clock: Clock) -> None:
        self.limit = BUDGET_BYTES
        self.used = 0
        self._clock = clock
        self._holders: set[_Representation] = set()
        self._next_sweep = 0.0

    def admit(self, representation: _Representation, stored: StoredObject, data: bytes) -> None:
        """Keep ``data`` if there is room."""
        size = len(data) + _ENTRY_BYTES
        if self.used + size > self.limit:
            self._sweep()
        if self.used + size <= self.limit:
            representation.entries[stored] = data
            representation.size += size
            self.used += size
            self._holders.add(representation)

    def release(self, representation: _Representation, stored: StoredObject) -> None:
        if (data := representation.entries.pop(stored, None)) is not None:
            representation.size -= len(data) + _ENTRY_BYTES
            self.used -= len(data) + _ENTRY_BYTES

    def release_all(self, representation: _Representation) -> None:
        self.used -= representation.size
        representation.size = 0
        representation.entries.clear()
        self._holders.discard(representation)

    def _sweep(self) -> None:
        """Drop the representations that no request has asked for since the last sweep (second chance)."""
        now = self._clock.monotonic()
        if now < self._next_sweep:
            return
        self._next_sweep = now + IDLE_SECONDS
        for representation in list(self._holders):
            if not representation.is_used:
                self.release_all(representation)
            representation.is_used = False


class EncodingCache:
    """The encodings of one resource. ``current`` returns the object that its watch cache has for a key."""

    def __init__(self, budget: EncodingBudget, current: Callable[[bytes], StoredObject | None]) -> None:
        self._budget = budget
        self._current = current
        self._representations: dict[str, _Representation] = {}
        self._is_closed = False

    def cached(self, name: str, encode: Encode) -> Encode:
        """Return ``encode`` with its results kept. Functions of one ``name`` must give the same bytes."""
        representation = self._representations.get(name) or self._representations.setdefault(name, _Representation())
        representation.is_used = True
        entries = representation.entries

        def encode_once(stored: StoredObject) -> bytes:
            data = entries.get(stored)
            if data is None:
                data = encode(stored)
                is_new = stored not in entries  # a large object is encoded in slices, maybe by two requests
                if is_new and self._current(stored.key) is stored and not self._is_closed:
                    self._budget.admit(representation, stored, data)
            return data

        return encode_once

    def forget(self, stored: StoredObject) -> None:
        for representation in self._representations.values():
            self._budget.release(representation, stored)

    def close(self) -> None:
        self._is_closed = True
        for representation in self._representations.values():
            self._budget.release_all(representation)
