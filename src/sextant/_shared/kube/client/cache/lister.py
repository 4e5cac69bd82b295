"""Listers: read an informer's cache by name, namespace or label selector."""

from collections.abc import Iterable
from typing import Generic

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.labels import Selector
from sextant._shared.kube.client.cache.indexer import NAMESPACE_INDEX, Indexer
from sextant._shared.kube.client.generics import ObjectT

type Objects = list[JSONObject]
_ListOf = list[ObjectT]
"""In ``Lister``, the name ``list`` is the method."""

LABEL_INDEX = "namespace-and-label"


def by_label(obj: JSONMapping) -> Iterable[str]:
    metadata = obj["metadata"]
    namespace = metadata.get("namespace", "")
    return [f"{namespace} {key}={value}" for key, value in (metadata.get("labels") or {}).items()]


class Lister(Generic[ObjectT]):
    """A read-only view of an indexer. The objects are shared: never change one."""

    def __init__(self, indexer: Indexer[ObjectT]) -> None:
        self._indexer = indexer

    def get(self, name: str, namespace: str = "") -> ObjectT | None:
        return self._indexer.get(f"{namespace}/{name}" if namespace else name)

    def list(self, namespace: str = "", selector: Selector | None = None) -> _ListOf[ObjectT]:
        """List cached objects, optionally filtered by namespace and label selector."""
        if selector is None or selector.empty:
            return self._indexer.by_index(NAMESPACE_INDEX, namespace) if namespace else self._indexer.list()
        objects = self._with_rarest_label(namespace, selector) if namespace else self._indexer.list()
        return [obj for obj in objects if selector.matches(obj["metadata"].get("labels") or {})]

    def by_index(self, index: str, value: str) -> _ListOf[ObjectT]:
        return self._indexer.by_index(index, value)

    def _with_rarest_label(self, namespace: str, selector: Selector) -> _ListOf[ObjectT]:
        """Narrow a label query to the objects that have the selector's least common required label.

        The label index is built on first use.
        """
        choices = [
            [f"{namespace} {requirement.key}={value}" for value in requirement.values]
            for requirement in selector.requirements
            if requirement.operator in {"=", "==", "in"}
        ]
        if not choices:
            return self._indexer.by_index(NAMESPACE_INDEX, namespace)
        self._indexer.add_index(LABEL_INDEX, by_label)
        rarest = min(choices, key=lambda entries: sum(self._indexer.count(LABEL_INDEX, entry) for entry in entries))
        return [obj for entry in dict.fromkeys(rarest) for obj in self._indexer.by_index(LABEL_INDEX, entry)]
