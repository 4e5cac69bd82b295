"""ClusterRole aggregation controller: writes the aggregated rules into the roles, for clients to read.

Authorization does not depend on it, because the RBAC index aggregates rules itself.
"""

import asyncio
import logging

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.authz.index import RoleIndex
from sextant._systems.kubernetes.apiserver.objects.contract import ResourceStore, WatchEvent, WriteOptions

_RETRY_SECONDS = 1.0
_log = logging.getLogger("sextant.apiserver.authz")
_OPTIONS = WriteOptions(field_manager="clusterrole-aggregation-controller")


class ClusterRoleAggregationController:
    """Writes the aggregated rules into ClusterRoles that have an aggregationRule, whenever a ClusterRole changes.

    It reads the rules from the RoleIndex, so that index must receive each watch event first.
    """

    def __init__(self, index: RoleIndex, store: ResourceStore, clock: Clock | None = None) -> None:
        self._clock = clock or SystemClock()
        self._index = index
        self._store = store
        self._shown: dict[str, list[JSONObject]] = {}
        self._changed = asyncio.Event()

    def observe(self, event: WatchEvent) -> None:
        name = meta.name(event.object)
        if event.type == "DELETED":
            self._shown.pop(name, None)
        else:
            self._shown[name] = event.object.get("rules") or []
        self._changed.set()

    async def run(self) -> None:
        while True:
            await self._changed.wait()
            self._changed.clear()
            for name in self._index.aggregating():
                try:
                    await self._write(name)
                except StatusError as error:
                    _log.warning("rules of cluster role %s could not be written: %s", name, error)
                except StoreError as error:
                    _log.info("rules of cluster role %s could not be written, trying again: %s", name, error)
                    await self._clock.sleep(_RETRY_SECONDS)
                    self._changed.set()

    async def _write(self, name: str) -> None:
        wanted = self._index.aggregated_documents(name) or []
        if self._shown.get(name) == wanted:
            return

        async def transform(live: JSONObject | None) -> JSONObject:
            assert live is not None
            live["rules"] = wanted
            return live

        with suppress_status(404):
            await self._store.update("", name, transform, options=_OPTIONS)
