"""Lists every live API server of a shared store in the endpoints of the ``kubernetes`` Service.

Each server keeps a key with an expiring lease, and makes the endpoints match the keys of all. Upstream counterpart:
the lease reconciler of pkg/controlplane/reconcilers.
"""

import asyncio
import logging
from typing import Final

import orjson

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.urls import join_host_port
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest, StoreError, prefix_end
from sextant._systems.kubernetes.apiserver.bootstrap import SERVICE_NAME, api_endpoint_slice, api_endpoints
from sextant._systems.kubernetes.apiserver.objects.contract import DeleteOptions, ResourceStore
from sextant._systems.kubernetes.apiserver.server import ApiServer

PREFIX: Final = b"/sextant/apiservers/v1/"
TTL_SECONDS, INTERVAL_SECONDS = 15, 5.0
_WITHDRAWAL_SECONDS: Final = 3.0
_FALLBACKS: Final = "fallbackDefinitions"
"""An API server of 0.5.0 keeps the systems' stored CRDs while another one lacks this key."""
_log = logging.getLogger("sextant.apiserver")


class EndpointReconciler:
    """Keeps this API server's ``address`` in the endpoints of the ``kubernetes`` Service.

    It also removes the addresses of servers whose lease has expired.
    """

    def __init__(self, server: ApiServer, address: tuple[str, int]) -> None:
        self._server = server
        self._key = PREFIX + join_host_port(*address).encode()
        self._value = orjson.dumps({"ip": address[0], "port": address[1], _FALLBACKS: True})
        self._is_withdrawn = False
        self._announcing = asyncio.Lock()

    async def start(self) -> None:
        await self._announce()
        self._server.spawn(self._run(), "endpoint reconciler")

    async def withdraw(self) -> None:
        """Remove this server from the endpoints. If that fails, the others do so when its lease expires."""
        self._is_withdrawn = True
        try:
            async with timeout(self._server.clock, _WITHDRAWAL_SECONDS), self._announcing:
                await self._server.engine.delete_range(DeleteRangeRequest(self._key))
                await self._reconcile()
        except (StatusError, StoreError, TimeoutError) as error:
            _log.warning("this server stays in the kubernetes Service for up to %d s: %r", TTL_SECONDS, error)

    async def _run(self) -> None:
        async for attempt in every(INTERVAL_SECONDS, "API server endpoints", self._server.clock, _log):
            with attempt:
                await self._announce()

    async def _announce(self) -> None:
        engine = self._server.engine
        async with self._announcing:
            if self._is_withdrawn:
                return
            try:
                lease = await engine.lease_grant(TTL_SECONDS)
                await engine.put(PutRequest(self._key, self._value, lease.id))
                await self._reconcile()
            except (StatusError, StoreError) as error:
                _log.info("the endpoints of the kubernetes Service are not updated, trying again: %s", error)

    async def _reconcile(self) -> None:
        hosts: dict[int, list[str]] = {}
        for entry in (await self._server.engine.range(RangeRequest(PREFIX, prefix_end(PREFIX)))).kvs:
            record = orjson.loads(entry.value)
            hosts.setdefault(record["port"], []).append(record["ip"])
        if not hosts:
            return  # as upstream: the last server's address stays, for its restart
        registry = self._server.registry
        await _write(registry.store_of("", "endpoints"), api_endpoints(hosts))
        # An EndpointSlice has one set of ports and one address family.
        groups: dict[tuple[int, bool], list[str]] = {}
        for port, addresses in hosts.items():
            for address in addresses:
                groups.setdefault((port, ":" in address), []).append(address)
        wanted = {
            (f"{SERVICE_NAME}-apiservers-{index}" if index else SERVICE_NAME): (addresses, port)
            for index, ((port, _), addresses) in enumerate(sorted(groups.items()))
        }
        slices = registry.store_of("discovery.k8s.io", "endpointslices")
        for name, (addresses, port) in wanted.items():
            await _write(slices, api_endpoint_slice(name, addresses, port))
        for live in (await slices.list("default"))["items"]:
            if meta.name(live).startswith(f"{SERVICE_NAME}-apiservers-") and _is_surplus(live, set(wanted)):
                await slices.delete("default", meta.name(live), DeleteOptions(uid=meta.uid(live)))


def _is_surplus(endpoint_slice: JSONObject, wanted: set[str]) -> bool:
    service = meta.labels(endpoint_slice).get("kubernetes.io/service-name")
    return service == SERVICE_NAME and meta.name(endpoint_slice) not in wanted


async def _write(store: ResourceStore, wanted: JSONObject) -> None:
    async def transform(live: JSONObject | None) -> JSONObject:
        return wanted if live is None else {**live, **wanted, "metadata": live["metadata"]}

    await store.update("default", meta.name(wanted), transform, allow_create=True)
