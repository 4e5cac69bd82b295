"""A bounded cache for the read path."""

from collections.abc import Callable, Hashable


class GenerationalCache[V]:
    """A cache that approximates LRU with two generations, each of which holds entries up to a total ``weight``.

    It is safe for threads without a lock: a race can only lose an entry or miscount its weight.
    """

    def __init__(self, weight: int) -> None:
        self._capacity = self._free_weight = weight
        self._young: dict[Hashable, tuple[V, int]] = {}
        self._old: dict[Hashable, tuple[V, int]] = {}

    def __len__(self) -> int:
        return len(self._young) + len(self._old)

    def get(self, key: Hashable) -> V | None:
        entry = self._young.get(key)
        if entry is None:
            entry = self._old.pop(key, None)
            if entry is None:
                return None
            self.put(key, *entry)
        return entry[0]

    def put(self, key: Hashable, value: V, weight: int) -> None:
        """Add or replace an entry, unless it is heavier than a whole generation."""
        replaced = self._young.pop(key, None)
        self._free_weight += replaced[1] if replaced else 0
        if weight <= self._capacity:
            if weight > self._free_weight:
                self.age()
            self._free_weight -= weight
            self._young[key] = value, weight

    def age(self) -> None:
        """Drop the entries that were not used since the previous call."""
        self._old, self._young, self._free_weight = self._young, {}, self._capacity

    def discard(self, is_obsolete: Callable[[V], bool]) -> None:
        for generation in (self._young, self._old):
            for key, (value, _) in generation.copy().items():
                if is_obsolete(value):
                    generation.pop(key, None)
