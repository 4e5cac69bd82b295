"""Sums over many parts that follow a change by counting only the part that changed. Pure."""

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping
from typing import Generic, TypeVar

Part = TypeVar("Part", bound=Hashable)
Name = TypeVar("Name", bound=Hashable)


class Tally(Generic[Part, Name]):
    """``total`` sums what was last ``put`` for each part and has no zeros. ``stale`` are the parts to count again.

    ``basis`` is what every count depends on: with another basis, a new tally is needed.
    """

    def __init__(self, basis: object, parts: Iterable[Part]) -> None:
        self.basis = basis
        self.stale = set(parts)
        self.total: Counter[Name] = Counter()
        self._counts: dict[Part, Mapping[Name, int]] = {}

    def parts(self) -> set[Part]:
        """Return the parts that count for anything."""
        return set(self._counts)

    def put(self, part: Part, counts: Mapping[Name, int]) -> None:
        self.stale.discard(part)
        self.total.subtract(self._counts.pop(part, {}))
        self.total += Counter(counts)
        if any(counts.values()):
            self._counts[part] = counts
