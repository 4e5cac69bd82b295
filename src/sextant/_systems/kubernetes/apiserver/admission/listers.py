"""Listers for admission plug-ins, backed by the watch caches.

Like upstream's informers, a cache may lag by a few milliseconds; ``fresh`` waits for all earlier writes.
"""

import builtins
import copy
from functools import lru_cache

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject

# Small built-in objects of one version, which every new pod consults.
_SHARED = frozenset({("", "namespaces"), ("scheduling.k8s.io", "priorityclasses")})
_shared_document = lru_cache(maxsize=64)(StoredObject.document)


class ObjectLister:
    """Lists objects by group and plural, in any served version. A resource that is not served is empty."""

    def __init__(self, registry: ResourceRegistry) -> None:
        self._registry = registry
        self._shared: frozenset[tuple[str, str]] = frozenset()

    def read_only(self) -> ObjectLister:
        """Return a lister for a caller that modifies no result, so that some objects are parsed once for all."""
        lister = copy.copy(self)
        lister._shared = _SHARED  # noqa: SLF001 - of this class
        return lister

    async def find(self, group: str, plural: str, namespace: str, name: str) -> JSONObject | None:
        """Return an object from the watch cache, falling back to the store; None if it does not exist."""
        registered = self._registry.any_version(group, plural)
        if registered is None or not name:
            return None
        store = registered.store
        key = store.kind.objects.key(namespace, name)
        await store.kind.cache.ready()
        found = store.kind.cache.get(key) or await store.kind.objects.get(key)
        if found is None:
            return None
        return _shared_document(found) if (group, plural) in self._shared else await store.view.load(found)

    async def stored(self, group: str, plural: str, namespace: str = "") -> builtins.list[StoredObject]:
        """Return a built-in resource's objects unparsed and in key order, with all earlier writes."""
        registered = self._registry.any_version(group, plural)
        if registered is None:
            return []
        await registered.store.kind.cache.fresh()
        return registered.store.kind.cache.snapshot(namespace)

    async def list(
        self, group: str, plural: str, namespace: str = "", *, fresh: bool = False
    ) -> builtins.list[JSONObject]:
        """Return a resource's objects in ``namespace`` ("" for all namespaces), sorted by name.

        With ``fresh``, first wait until the cache reflects all earlier writes.
        """
        registered = self._registry.any_version(group, plural)
        if registered is None:
            return []
        store = registered.store
        await (store.kind.cache.fresh() if fresh else store.kind.cache.ready())
        if not store.kind.cache.count:
            return []
        if (group, plural) in self._shared:
            return list(map(_shared_document, store.kind.cache.snapshot(namespace)))
        objects = [await store.view.load(item) for item in store.kind.cache.snapshot(namespace)]
        return sorted(objects, key=meta.name)
