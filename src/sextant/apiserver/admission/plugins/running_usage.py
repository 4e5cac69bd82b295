"""Incremental quota usage per resource and namespace, so that admission need not count all objects."""

import asyncio
from collections.abc import Callable

from sextant.api.podresources import ResourceList
from sextant.api.usage import usage_of
from sextant.apimachinery import meta
from sextant.apimachinery.quantity import Quantity
from sextant.apiserver.objects.contract import WatchEvent
from sextant.apiserver.objects.resources import ResourceRegistry

_ZERO = Quantity.of(0)


class RunningUsage:
    """Keeps per-namespace totals of the quota usage of one resource's objects, updated from watch events.

    The watch starts at first use. ``on_gone`` is called with the uid of each deleted object.
    """

    def __init__(
        self, registry: ResourceRegistry, group: str, plural: str, on_gone: Callable[[str], None] | None = None
    ) -> None:
        self._on_gone = on_gone
        self._registry = registry
        self._kind = (group, plural)
        self._objects: dict[str, ResourceList] = {}
        self._totals: dict[str, ResourceList] = {}
        self._followed: object = None
        self._subscribing = asyncio.Lock()

    async def current(self) -> bool:
        """Wait until the tracked usage reflects all earlier writes. Returns False if the resource is not served."""
        registered = self._registry.any_version(*self._kind)
        if registered is None:
            return False
        async with self._subscribing:
            if self._followed is not registered.store.kind.cache:  # a kind that is defined anew has a new cache
                self._objects, self._totals = {}, {}
                await registered.store.observe(self._observe, with_old=False)
                self._followed = registered.store.kind.cache
        await registered.store.kind.cache.fresh()
        return True

    def of(self, namespace: str) -> ResourceList:
        return self._totals.get(namespace, {})

    def of_object(self, uid: str) -> ResourceList:
        """Return the usage of one object, which is empty if it is not stored."""
        return self._objects.get(uid, {})

    def __contains__(self, uid: object) -> bool:
        return uid in self._objects

    def _observe(self, event: WatchEvent) -> None:
        obj = event.object
        uid, total = meta.uid(obj), self._totals.setdefault(meta.namespace(obj), {})
        before = self._objects.pop(uid, {})
        after: ResourceList = {}
        if event.type != "DELETED":
            after = self._objects[uid] = usage_of(*self._kind, obj)
        elif self._on_gone is not None:
            self._on_gone(uid)
        if before == after:
            return
        for name, quantity in before.items():
            total[name] -= quantity
        for name, quantity in after.items():
            total[name] = total.get(name, _ZERO) + quantity
        if not after and not any(quantity.milli_value() for quantity in total.values()):
            del self._totals[meta.namespace(obj)]
