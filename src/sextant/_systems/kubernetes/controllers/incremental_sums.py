"""Incremental sums, which are updated by recounting only the part that changed."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Mapping


class IncrementalSum[Part: Hashable, Name: Hashable]:
    """A sum of per-part counters that is updated one part at a time.

    ``total`` adds up the last value ``put`` for each part and omits zeros. ``stale`` holds the parts to recount.
    ``basis`` is the input that all counts depend on; if it changes, a new instance is needed.
    """

    def __init__(self, basis: object, parts: Iterable[Part]) -> None:
        self.basis = basis
        self.stale = set(parts)
        self.total: Counter[Name] = Counter()
        self._counts: dict[Part, Mapping[Name, int]] = {}
        self._parts: defaultdict[Name, set[Part]] = defaultdict(set)

    def parts(self, name: Name | None = None) -> set[Part]:
        """Return the parts with a non-zero count: of ``name``, or of anything."""
        return set(self._counts if name is None else self._parts[name])

    def put(self, part: Part, counts: Mapping[Name, int]) -> None:
        self.stale.discard(part)
        former = self._counts.pop(part, {})
        for name in former:
            self._parts[name].discard(part)
        for name in filter(counts.get, counts):
            self._parts[name].add(part)
        self.total.subtract(former)
        self.total += Counter(counts)
        if any(counts.values()):
            self._counts[part] = counts
