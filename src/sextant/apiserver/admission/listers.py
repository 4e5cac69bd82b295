"""Listers for admission plug-ins, backed by the watch caches.

Like upstream's informers, a cache may lag by a few milliseconds; ``fresh`` waits for all earlier writes.
"""

import builtins

from sextant.apimachinery import meta
from sextant.apiserver.objects.resources import ResourceRegistry
from sextant.foundation.jsonio import JSONObject


class ObjectLister:
    """Lists objects by group and plural, in any served version. A resource that is not served is empty."""

    def __init__(self, registry: ResourceRegistry) -> None:
        self._registry = registry

    async def find(self, group: str, plural: str, namespace: str, name: str) -> JSONObject | None:
        """Return an object from the watch cache, falling back to the store; None if it does not exist."""
        registered = self._registry.any_version(group, plural)
        if registered is None or not name:
            return None
        store = registered.store
        key = store.kind.objects.key(namespace, name)
        await store.kind.cache.ready()
        found = store.kind.cache.get(key) or await store.kind.objects.get(key)
        return None if found is None else await store.view.load(found)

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
        objects = [await store.view.load(item) for item in store.kind.cache.snapshot(namespace)]
        return sorted(objects, key=meta.name)
