"""Incremental quota usage per resource and namespace, so that admission need not count all objects."""

import asyncio
import math
from collections.abc import Callable

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.podresources import ResourceList
from sextant._shared.kube.kinds.usage import usage_expiry, usage_of
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry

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
        # By uid, the deleted pods that still count: until when, in which namespace, and their usage from then on.
        self._expiring: dict[str, tuple[float, str, ResourceList]] = {}
        self._next_expiry = math.inf
        self._followed: object = None
        self._subscribing = asyncio.Lock()

    async def current(self) -> bool:
        """Wait until the tracked usage reflects all earlier writes. Returns False if the resource is not served."""
        registered = self._registry.any_version(*self._kind)
        if registered is None:
            return False
        async with self._subscribing:
            if self._followed is not registered.store.kind.cache:  # a kind that is defined anew has a new cache
                self._objects, self._totals, self._expiring = {}, {}, {}
                await registered.store.observe(self._observe, with_old=False)
                self._followed = registered.store.kind.cache
        await registered.store.kind.cache.fresh()
        return True

    def expire(self, now: float) -> None:
        """Stop counting the deleted pods whose grace period is over."""
        if now < self._next_expiry:
            return
        for uid, (expiry, namespace, remaining) in list(self._expiring.items()):
            if expiry <= now:
                del self._expiring[uid]
                self._record(uid, namespace, remaining)
        self._next_expiry = min((expiry for expiry, _, _ in self._expiring.values()), default=math.inf)

    def of(self, namespace: str) -> ResourceList:
        return self._totals.get(namespace, {})

    def of_object(self, uid: str) -> ResourceList:
        """Return the usage of one object, which is empty if it is not stored."""
        return self._objects.get(uid, {})

    def __contains__(self, uid: object) -> bool:
        return uid in self._objects

    def _observe(self, event: WatchEvent) -> None:
        obj = event.object
        uid, namespace = meta.uid(obj), meta.namespace(obj)
        self._expiring.pop(uid, None)
        if event.type == "DELETED":
            self._record(uid, namespace, {})
            if self._on_gone is not None:
                self._on_gone(uid)
            return
        self._record(uid, namespace, usage_of(*self._kind, obj))
        if (expiry := usage_expiry(*self._kind, obj)) < math.inf:
            self._expiring[uid] = (expiry, namespace, usage_of(*self._kind, obj, expiry))
            self._next_expiry = min(self._next_expiry, expiry)

    def _record(self, uid: str, namespace: str, after: ResourceList) -> None:
        before, total = self._objects.pop(uid, {}), self._totals.setdefault(namespace, {})
        if after:
            self._objects[uid] = after
        if before == after:
            return
        for name, quantity in before.items():
            total[name] -= quantity
        for name, quantity in after.items():
            total[name] = total.get(name, _ZERO) + quantity
        if not after and not any(quantity.milli_value() for quantity in total.values()):
            del self._totals[namespace]
