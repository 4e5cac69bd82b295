"""Publishes an IPAddress object for each cluster IP.

Upstream allocates an address by creating this object. Here the Services are the record (see ``objects.allocators``),
and the objects follow them. Every server of a shared store does this; whichever comes first writes.
"""

import asyncio
import logging

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.kinds.ip_families import family_of
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.objects.allocators import ALLOCATOR_LABELS, is_allocators_own, values_of
from sextant._systems.kubernetes.apiserver.objects.contract import DeleteOptions, WatchEvent
from sextant._systems.kubernetes.apiserver.server import ApiServer

_ORPHAN_SECONDS = 60.0
"""How long an object may lack its Service. A kube-apiserver on the same store writes the object first."""
_RETRY_SECONDS = 5.0
_BATCH = 64
_log = logging.getLogger("sextant.apiserver")


class IPAddressPublisher:
    def __init__(self, server: ApiServer) -> None:
        self._clock, self._spawn = server.clock, server.spawn
        self._services = server.registry.store_of("", "services")
        self._store = server.registry.store_of("networking.k8s.io", "ipaddresses")
        # By address. The parents are by the Service's key: there are several only in a damaged cluster.
        self._parents: dict[str, dict[str, JSONObject]] = {}
        self._objects: dict[str, JSONObject] = {}
        self._released: set[str] = set()
        self._pending: set[str] = set()
        self._changed = asyncio.Event()

    async def start(self) -> None:
        await self._store.observe(self._observe_object, with_old=False)
        await self._services.observe(self._observe_service)
        await self._sync_batch()  # so that a new cluster is complete at its first request
        self._spawn(self._run(), "IP addresses")

    async def _run(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            while self._pending:
                await self._sync_batch()

    def _observe_object(self, event: WatchEvent) -> None:
        address = meta.name(event.object)
        if event.type == "DELETED":
            self._objects.pop(address, None)
        else:
            self._objects[address] = event.object
        self._enqueue(address)

    def _observe_service(self, event: WatchEvent) -> None:
        service, key = event.object, meta.key_of(event.object)
        before = _addresses(service if event.type == "DELETED" else event.old)
        after = set() if event.type == "DELETED" else _addresses(service)
        for address in before - after:
            parents = self._parents.pop(address, {})
            parents.pop(key, None)
            if parents:
                self._parents[address] = parents
            self._released.add(address)
            self._enqueue(address)
        for address in after - before:
            names = {"namespace": meta.namespace(service), "name": meta.name(service)}
            self._parents.setdefault(address, {})[key] = {"resource": "services", **names}
            self._enqueue(address)

    def _enqueue(self, address: str) -> None:
        self._pending.add(address)
        self._changed.set()

    async def _enqueue_after(self, address: str, seconds: float) -> None:
        await self._clock.sleep(seconds)
        self._enqueue(address)

    async def _sync_batch(self) -> None:
        batch = [self._pending.pop() for _ in range(min(_BATCH, len(self._pending)))]
        await asyncio.gather(*map(self._sync_or_retry, batch))

    async def _sync_or_retry(self, address: str) -> None:
        try:
            with suppress_status(404, 409):  # another writer came first, and its event follows
                await self._sync(address)
        except (StatusError, StoreError) as error:
            _log.info("IPAddress %s could not be written, trying again: %s", address, error)
            self._spawn(self._enqueue_after(address, _RETRY_SECONDS), f"retry of IPAddress {address}")

    async def _sync(self, address: str) -> None:
        was_released = address in self._released
        self._released.discard(address)
        if not was_released and self._is_published(address):
            return
        await self._store.kind.cache.fresh()
        await self._services.kind.cache.fresh()
        live, parents = self._objects.get(address), self._parents.get(address)
        if live is None:
            if parents:
                await self._store.create(_ip_address(address, parents[min(parents)]))
        elif is_allocators_own(live) and not self._is_published(address):
            age = self._clock.now() - meta.parse_rfc3339(live["metadata"]["creationTimestamp"])
            if was_released or parents or age >= _ORPHAN_SECONDS:
                await self._store.delete("", address, DeleteOptions(uid=meta.uid(live)))
            else:
                self._spawn(self._enqueue_after(address, _ORPHAN_SECONDS), f"orphaned IPAddress {address}")

    def _is_published(self, address: str) -> bool:
        parent = self._objects.get(address, {}).get("spec", {}).get("parentRef") or {}
        return parent in self._parents.get(address, {}).values()


def _addresses(service: JSONObject | None) -> set[str]:
    return {value for value in values_of(service) if isinstance(value, str)}


def _ip_address(address: str, parent: JSONObject) -> JSONObject:
    labels = {"ipaddress.kubernetes.io/ip-family": family_of(address), **ALLOCATOR_LABELS}
    return {"metadata": {"name": address, "labels": labels}, "spec": {"parentRef": dict(parent)}}
