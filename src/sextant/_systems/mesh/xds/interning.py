"""Interning of the large values that describe a client's state, so that clients in equal states share one copy."""

from collections.abc import Callable, Hashable, Iterable, Mapping
from weakref import WeakValueDictionary


class Interner[T]:
    """Maps equal values to one object for as long as anything refers to it. ``digest`` hashes a value's content."""

    def __init__(self, digest: Callable[[T], Hashable] = hash) -> None:
        self._digest = digest
        self._values: WeakValueDictionary[Hashable, T] = WeakValueDictionary()

    def __call__(self, value: T) -> T:
        found = self._values.setdefault(self._digest(value), value)
        return found if found is value or found == value else value


class _Versions(dict[str, str]):
    """Resource versions by name. Unlike a plain dict, it can be referred to weakly."""

    __slots__ = ("__weakref__",)


_versions = Interner[_Versions](lambda versions: sum(map(hash, versions.items())))


def shared_versions(versions: Mapping[str, str] | Iterable[tuple[str, str]]) -> Mapping[str, str]:
    """Intern a mapping of resource names to versions."""
    return versions if isinstance(versions, _Versions) else _versions(_Versions(versions))


_names = Interner[frozenset[str]]()


def shared_names(names: frozenset[str]) -> frozenset[str]:
    """Intern a set of names, so that streams with equal subscriptions share it."""
    return _names(names)
