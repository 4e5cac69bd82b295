"""The store behind an informer: objects by key, with secondary indexes."""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Generic

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.client.generics import ObjectT

Objects = list[ObjectT]
type Keys = list[str]
IndexFunction = Callable[[ObjectT], Iterable[str]]

NAMESPACE_INDEX = "namespace"


def split_key(key: str) -> tuple[str, str]:
    """Split an object key ``namespace/name`` into its parts. The namespace is "" if it is cluster-scoped."""
    namespace, _, name = key.rpartition("/")
    return namespace, name


def by_namespace(obj: JSONObject) -> Iterable[str]:
    return (obj["metadata"].get("namespace", ""),)


class Indexer(Generic[ObjectT]):
    """An in-memory object store by key, with secondary indexes that are updated on every change."""

    def __init__(self, index_functions: Mapping[str, IndexFunction[Any]] | None = None) -> None:
        self._objects: dict[str, ObjectT] = {}
        self._functions: dict[str, IndexFunction[Any]] = {NAMESPACE_INDEX: by_namespace, **(index_functions or {})}
        self._indices: dict[str, dict[str, dict[str, None]]] = {name: {} for name in self._functions}
        self.resource_version = ""

    def __len__(self) -> int:
        return len(self._objects)

    def __contains__(self, key: str) -> bool:
        return key in self._objects

    def get(self, key: str) -> ObjectT | None:
        return self._objects.get(key)

    def list(self) -> Objects[ObjectT]:
        return list(self._objects.values())

    def keys(self) -> Keys:
        return list(self._objects)

    def by_index(self, index: str, value: str) -> Objects[ObjectT]:
        """Return the objects whose ``index`` value is ``value``, in insertion order."""
        return [self._objects[key] for key in self._indices[index].get(value, ())]

    def count(self, index: str, value: str) -> int:
        """Return how many objects ``by_index`` would return, in constant time."""
        return len(self._indices[index].get(value, ()))

    def index_values(self, index: str) -> Keys:
        return list(self._indices[index])

    def add_index(self, name: str, function: IndexFunction[ObjectT]) -> None:
        """Add an index over all current and future objects.

        Raises:
            ValueError: the name is taken by another function.

        """
        if self._functions.get(name, function) is not function:
            raise ValueError(f"index {name!r} exists already with another function")
        if name in self._functions:
            return
        self._functions[name] = function
        index: dict[str, dict[str, None]] = {}
        self._indices[name] = index
        for key, obj in self._objects.items():
            for value in function(obj):
                index.setdefault(value, {})[key] = None

    def put(self, obj: ObjectT) -> ObjectT | None:
        """Store ``obj`` and return the object that it replaces, if any."""
        key = key_of(obj)
        old = self._objects.get(key)
        self._objects[key] = obj
        for name, function in self._functions.items():
            before, after = function(old) if old else (), function(obj)
            if before != after:
                self._file(self._indices[name], key, set(before), after)
        return old

    def remove(self, key: str) -> ObjectT | None:
        """Remove the object stored under ``key`` and return it, or None if there is none."""
        old = self._objects.pop(key, None)
        if old is not None:
            for name, function in self._functions.items():
                self._file(self._indices[name], key, set(function(old)), ())
        return old

    @staticmethod
    def _file(index: dict[str, dict[str, None]], key: str, old: set[str], new: Iterable[str]) -> None:
        wanted = set(new)
        for value in old - wanted:
            keys = index[value]
            del keys[key]
            if not keys:
                del index[value]
        for value in wanted - old:
            index.setdefault(value, {})[key] = None
