"""Controller for APIServices backed by a Service. Each has its own task, so a dead one delays no other."""

import asyncio
import logging
from dataclasses import replace

from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.instruments import PROCESS, Meter
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.aggregation import availability
from sextant._systems.kubernetes.apiserver.aggregation.backend import APIServiceProxy
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.pki.credentials import FrontProxy
from sextant._systems.kubernetes.apiserver.request.delegates import Delegate
from sextant._systems.kubernetes.apiserver.server import ApiServer
from sextant._systems.kubernetes.apiserver.webhooks.services import ServiceResolver

GROUP = "apiregistration.k8s.io"
_AVAILABLE_SECONDS, _UNAVAILABLE_SECONDS, _OPENAPI_SECONDS = 10.0, 1.0, 60.0
_OUTAGES = PROCESS.counter("aggregator_unavailable_apiservice_total", "Times it became unavailable.", "name", "reason")
_log = logging.getLogger("sextant.apiserver.aggregation")


class RemoteAvailabilityController:
    """Maintains the proxy route and the Available condition of each APIService that is backed by a Service."""

    def __init__(self, server: ApiServer, services: ServiceResolver, proxy: FrontProxy) -> None:
        self._server = server
        self._services = services
        self._proxy = proxy
        self._store = server.registry.store_of(GROUP, "apiservices")
        self._delegates = server.routes.delegates
        self._objects: dict[str, JSONObject] = {}
        self._changes: dict[str, asyncio.Event] = {}

    async def start(self) -> None:
        await self._store.observe(self._observe, with_old=False)
        self._server.routes.collectors.append(self._metric_lines)

    async def _metric_lines(self) -> list[str]:
        gauge = Meter().gauge("aggregator_unavailable_apiservice", "Whether an APIService is unavailable.", "name")
        for name, api_service in self._objects.items():
            gauge.set(0 if availability.was_available(api_service) else 1, name)
        return list(gauge.lines())

    def _observe(self, event: WatchEvent) -> None:
        name, spec = meta.name(event.object), event.object["spec"]
        former = self._objects.pop(name, {})
        # Handing these two groups away would take the means to undo it.
        is_remote = event.type != "DELETED" and spec.get("service") and spec.get("group", "") not in {"", GROUP}
        if is_remote:
            self._objects[name] = event.object
            if former.get("spec") == spec:
                return
        if former:
            self._changes.pop(name).set()
            self._delegates.remove(spec["group"], spec["version"])
        if is_remote:
            backend = APIServiceProxy(spec, self._services, self._proxy, self._server.clock)
            priorities = spec["groupPriorityMinimum"], spec["versionPriority"]
            delegate = Delegate(spec["group"], spec["version"], backend.handle, None, *priorities)
            backend.is_available = availability.was_available(event.object)
            self._delegates.put(delegate)
            changed = self._changes[name] = asyncio.Event()
            self._server.spawn(self._follow(name, backend, delegate, changed), f"API service {name}")

    async def _follow(self, name: str, backend: APIServiceProxy, delegate: Delegate, changed: asyncio.Event) -> None:
        """Check the extension API server of the APIService ``name`` periodically, until the event ``changed`` is set.

        Each check updates the Available condition, and republishes ``delegate`` (the group version's route) with the
        current discovery and OpenAPI data.
        """
        clock, openapi_due = self._server.clock, 0.0
        try:
            async for attempt in every(
                lambda: _AVAILABLE_SECONDS if backend.is_available else _UNAVAILABLE_SECONDS,
                "APIService availability",
                clock,
                _log,
                first_after=0,
                wake=changed,
            ):
                if changed.is_set():
                    return
                with attempt:
                    found = await availability.check(backend)
                    if backend.is_available and found.resources is None:
                        _OUTAGES.inc(name, found.reason)
                    backend.is_available = found.resources is not None
                    if backend.is_available and (
                        found.resources != delegate.resources or clock.monotonic() >= openapi_due
                    ):
                        v2, v3 = await availability.openapi_v2(backend), await availability.openapi_v3(backend)
                        delegate = replace(delegate, openapi_v2=v2, openapi_v3=v3)
                        openapi_due = clock.monotonic() + _OPENAPI_SECONDS
                    if changed.is_set():
                        return
                    delegate = replace(delegate, resources=found.resources)
                    self._delegates.put(delegate)
                    await self._report(name, found)
        finally:
            await backend.close()

    async def _report(self, name: str, found: availability.Availability) -> None:
        try:
            if not found.is_shown_by(self._objects[name]):
                await found.write(self._store, name, self._server.clock.now())
        except (StatusError, StoreError) as error:
            _log.warning("the status of API service %s could not be written: %s", name, error)
