"""Indexes by the value of a label or a field, so that lists and watches cost what matches, not what exists.

Both only narrow the search: the whole selection is still tested on what they find. Upstream has fixed indexes, such as
that of pods by node. These are made for whatever clients select by.
"""

from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

from sextant._shared.foundation.clock import Clock
from sextant._systems.kubernetes.apiserver.cache.cacher import DELETED, WatchCache, WatchCacheEvent
from sextant._systems.kubernetes.apiserver.cache.selection import Selection
from sextant._systems.kubernetes.apiserver.persistence.bulk import map_in_slices
from sextant._systems.kubernetes.apiserver.persistence.encoded import FieldExtractor, StoredObject

_MOST_INDEXES = 8
_MOST_CONDITIONS = 3

type Prepare = Callable[[list[StoredObject]], Awaitable[None]]


class Attribute(NamedTuple):
    """A label, or a selectable field of one API version."""

    name: str
    api_version: str = ""
    extract: FieldExtractor | None = None

    def of(self, stored: StoredObject) -> str | None:
        if self.extract is None:
            return stored.labels.get(self.name)
        return stored.fields(self.api_version, self.extract).get(self.name, "")


class Condition(NamedTuple):
    """One requirement of a selection. ``values`` are all that satisfy it, if it lists them."""

    attribute: Attribute
    values: tuple[str, ...] | None
    matches: Callable[[dict[str, str]], bool]

    def accepts(self, value: str | None) -> bool:
        return self.matches({} if value is None else {self.attribute.name: value})


def conditions_of(selection: Selection) -> list[Condition]:
    """Return the requirements, first those that list their values."""
    found = [
        Condition(
            Attribute(one.field, selection.api_version, selection.extract),
            (one.value,) if one.operator == "=" else None,
            one.matches,
        )
        for one in selection.fields.requirements
    ]
    found += [
        Condition(Attribute(one.key), one.values if one.operator in ("=", "==", "in") else None, one.matches)
        for one in selection.labels.requirements
    ]
    return sorted(found, key=lambda condition: condition.values is None)


class _ObjectIndex:
    """The keys of a cache's objects by one attribute. A write only marks its key, and the next list reads the value."""

    def __init__(self, cache: WatchCache, attribute: Attribute) -> None:
        self._cache = cache
        self._attribute = attribute
        self._keys_by_value: dict[str | None, set[bytes]] = {}
        self._values: dict[bytes, str | None] = {}
        self._unread = {stored.key for stored in cache.snapshot()}
        cache.attach(self)

    def on_change(self, change: WatchCacheEvent) -> None:
        key = change.new.key
        if key in self._values:
            value = self._values.pop(key)
            self._keys_by_value[value].remove(key)
            if not self._keys_by_value[value]:
                del self._keys_by_value[value]
        if change.type == DELETED:
            self._unread.discard(key)
        else:
            self._unread.add(key)

    def on_reset(self) -> None:
        """The changes that follow lead to the new state."""

    async def catch_up(self, prepare: Prepare, clock: Clock) -> None:
        if self._unread:
            unread = [stored for stored in map(self._cache.get, self._unread) if stored is not None]
            await prepare(unread)
            await map_in_slices(self._read, unread, clock)

    def _read(self, stored: StoredObject) -> None:
        if stored.key in self._unread and self._cache.get(stored.key) is stored:  # else it has changed meanwhile
            value = self._values[stored.key] = self._attribute.of(stored)
            self._keys_by_value.setdefault(value, set()).add(stored.key)
            self._unread.remove(stored.key)

    def candidates(self, condition: Condition) -> list[set[bytes]]:
        """Return disjoint sets with the keys of all objects that may satisfy the condition."""
        values = filter(condition.accepts, self._keys_by_value) if condition.values is None else set(condition.values)
        return [self._unread, *(self._keys_by_value[value] for value in values if value in self._keys_by_value)]


class ListIndexes:
    """The indexes of one watch cache. The one that was used least recently makes room for a new one."""

    def __init__(self, cache: WatchCache, clock: Clock) -> None:
        self._cache = cache
        self._clock = clock
        self._indexes: dict[Attribute, _ObjectIndex] = {}

    async def candidates(self, selection: Selection, prepare: Prepare) -> list[StoredObject]:
        """Return, in key order, the cache's present objects that may match. ``prepare`` converts objects."""
        used = [(self._index(one.attribute), one) for one in conditions_of(selection)[:_MOST_CONDITIONS]]
        for index, _ in used:
            await index.catch_up(prepare, self._clock)
        found = [index.candidates(one) for index, one in used if self._indexes.get(one.attribute) is index]
        fewest = min(found, key=lambda sets: sum(map(len, sets)), default=None)
        if fewest is None or sum(map(len, fewest)) > self._cache.count // 2:
            return self._cache.snapshot_below(selection.key_prefix)
        keys = sorted(key for keys in fewest for key in keys if key.startswith(selection.key_prefix))
        return [stored for stored in map(self._cache.get, keys) if stored is not None]

    def _index(self, attribute: Attribute) -> _ObjectIndex:
        index = self._indexes.pop(attribute, None) or _ObjectIndex(self._cache, attribute)
        self._indexes[attribute] = index
        if len(self._indexes) > _MOST_INDEXES:
            self._cache.detach(self._indexes.pop(next(iter(self._indexes))))
        return index


class WatchIndex[T]:
    """The watches of one key prefix, by a value that their selection requires."""

    def __init__(self) -> None:
        self._by_value: dict[Attribute, dict[str | None, dict[T, None]]] = {}
        self._others: dict[T, None] = {}

    def __bool__(self) -> bool:
        return bool(self._by_value or self._others)

    def add(self, watch: T, selection: Selection) -> None:
        if condition := _listing_condition(selection):
            by_value = self._by_value.setdefault(condition.attribute, {})
            for value in condition.values or ():
                by_value.setdefault(value, {})[watch] = None
        else:
            self._others[watch] = None

    def remove(self, watch: T, selection: Selection) -> None:
        if not (condition := _listing_condition(selection)):
            del self._others[watch]
            return
        by_value = self._by_value[condition.attribute]
        for value in set(condition.values or ()):
            del by_value[value][watch]
            if not by_value[value]:
                del by_value[value]
        if not by_value:
            del self._by_value[condition.attribute]

    def concerned_by(self, change: WatchCacheEvent) -> Iterator[T]:
        """Yield once each watch that may match the object before or after the change."""
        found = dict(self._others)
        for attribute, by_value in self._by_value.items():
            for stored in (change.new, change.old):
                if stored is not None:
                    found |= by_value.get(attribute.of(stored), {})
        return iter(found)


def _listing_condition(selection: Selection) -> Condition | None:
    return next((condition for condition in conditions_of(selection) if condition.values), None)
