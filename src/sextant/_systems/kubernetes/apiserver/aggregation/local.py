"""The auto-registration controller: maintains a local APIService for each group version that this server serves."""

import asyncio
import logging

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.aggregation.availability import LOCAL
from sextant._systems.kubernetes.apiserver.aggregation.remote import GROUP
from sextant._systems.kubernetes.apiserver.objects.contract import DeleteOptions, WatchEvent
from sextant._systems.kubernetes.apiserver.request.priorities import CUSTOM_GROUP_PRIORITY, local_priorities
from sextant._systems.kubernetes.apiserver.request.served import ServedResources
from sextant._systems.kubernetes.apiserver.server import ApiServer

MANAGED = "kube-aggregator.kubernetes.io/automanaged"
_METRICS = "metrics.k8s.io"
_UNREGISTERED = (GROUP, _METRICS)
"""The groups without a local APIService. One for the resource metrics would conflict with metrics-server's."""
# Nothing waits for these objects: they are written behind the start, and behind a burst of definitions.
_DELAY_SECONDS = 0.5
_log = logging.getLogger("sextant.apiserver.aggregation")


class AutoRegisterController:
    def __init__(self, server: ApiServer) -> None:
        self._clock = server.clock
        self._spawn = server.spawn
        self._served = ServedResources(server.registry, server.routes)
        self._store = server.registry.store_of(GROUP, "apiservices")
        self._objects: dict[str, JSONObject] = {}
        self._changed = asyncio.Event()
        server.registry.subscribe(lambda _event: self._changed.set())

    async def start(self) -> None:
        await self._store.observe(self._observe, with_old=False)
        self._spawn(self._run(), "local API services")

    async def _run(self) -> None:
        while True:
            await self._clock.sleep(_DELAY_SECONDS)
            self._changed.clear()
            groups = (group for group in self._served.groups() if group.name not in _UNREGISTERED)
            wanted = {
                f"{version.version}.{version.group}"
                for group in groups
                for version in group.versions
                if not version.delegate
            }
            await asyncio.gather(*(self._reconcile(name, name in wanted) for name in wanted | self._objects.keys()))
            await self._changed.wait()

    def _observe(self, event: WatchEvent) -> None:
        if event.type == "DELETED":
            self._objects.pop(meta.name(event.object), None)
        else:
            self._objects[meta.name(event.object)] = event.object
        self._changed.set()

    async def _reconcile(self, name: str, is_served: bool) -> None:
        live = self._objects.get(name)
        try:
            if live is None and is_served:
                live = await self._store.create(_api_service(name))
            if live is None or live["spec"].get("service"):
                return
            is_own = MANAGED in meta.labels(live) and live["spec"].get("group") != _METRICS
            if is_own and not is_served:
                await self._store.delete("", name, DeleteOptions(uid=meta.uid(live)))
            elif not LOCAL.is_shown_by(live):
                await LOCAL.write(self._store, name, self._clock.now())
        except (StatusError, StoreError) as error:
            _log.info("API service %s could not be written, trying again: %s", name, error)
            self._changed.set()


def _api_service(name: str) -> JSONObject:
    version, _, group = name.partition(".")
    group_priority, version_priority = local_priorities(group)
    spec = {"version": version, "groupPriorityMinimum": group_priority, "versionPriority": version_priority}
    labels = {MANAGED: "true" if group_priority == CUSTOM_GROUP_PRIORITY else "onstart"}
    return {"metadata": {"name": name, "labels": labels}, "spec": spec | ({"group": group} if group else {})}
