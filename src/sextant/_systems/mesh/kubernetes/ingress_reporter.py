"""Records the events of Ingresses and the owners of their hosts, and withdraws the status of those given up."""

import math
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.lookup import ensure
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.mesh.kubernetes.ingress_notices import SERVED, Notice, notices
from sextant._systems.mesh.model.config import GATEWAY_HOSTS_KEY, RULE_HOSTS_KEY, TLS_HOSTS_KEY
from sextant._systems.mesh.model.host_owners import earlier_routes_record, rule_owners_record
from sextant._systems.mesh.model.ingress import is_served, served_ingresses
from sextant._systems.mesh.model.ingress_tls import OWNERS_NAME, owners_record
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.sources.cluster import StoredObject

REPEAT_SECONDS: Final = 1800.0
"""How often a lasting notice is recorded again, before its event expires."""


class IngressReporter:
    """The part of the reconciler that is about Ingresses. ``events.run`` must be running."""

    def __init__(self, client: RestClient, world: World) -> None:
        self.events = EventRecorder(client, "sextant-mesh")
        self._client = client
        self._world = world
        self._recorded: dict[tuple[str, Notice], float] = {}
        self._addresses: dict[str, JSONObject] = {}
        """The ``status.loadBalancer`` last seen on each served Ingress, by UID."""

    async def report(self) -> None:
        self._record_events()
        await self._record_owners()

    def _record_events(self) -> None:
        clock, recorded = self._client.clock, {}
        for ingress in served_ingresses(self._world, ""):
            reference = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "uid": ingress.uid}
            reference |= {"namespace": ingress.namespace, "name": ingress.name}
            for notice in notices(self._world, ingress, clock.now()) if ingress.uid else ():
                key = ingress.uid, notice
                recorded[key] = self._recorded.get(key, -math.inf)
                if clock.monotonic() - recorded[key] >= REPEAT_SECONDS:
                    recorded[key] = clock.monotonic()
                    record = self.events.normal if notice.reason == SERVED else self.events.warning
                    record(reference, notice.reason, notice.message)
        self._recorded = recorded
        existing = {ingress.uid for ingress in self._world.all("Ingress")}
        self._addresses = {uid: addresses for uid, addresses in self._addresses.items() if uid in existing}

    async def _record_owners(self) -> None:
        namespace = self._world.settings.root_namespace
        data = {
            TLS_HOSTS_KEY: owners_record(self._world),
            RULE_HOSTS_KEY: rule_owners_record(self._world),
            GATEWAY_HOSTS_KEY: earlier_routes_record(self._world),
        }
        known = self._world.peek("ConfigMap", namespace, OWNERS_NAME)
        if any((known.spec.get(key, "") if known else "") != text for key, text in data.items()):
            wanted = {"metadata": {"name": OWNERS_NAME, "namespace": namespace}, "data": data}
            stored = await ensure(self._client, CONFIGMAPS, wanted)
            if (merged := (stored.get("data") or {}) | data) != stored.get("data"):
                await self._client.update(CONFIGMAPS, stored | {"data": merged})

    def withdrawal(self, stored: StoredObject, status: JSONObject) -> JSONObject:
        """Return the status to write for an Ingress, given the wanted ``status``.

        If the gateway no longer serves it, the gateway's addresses are removed. That happens once only, since the
        controller that takes over may publish the same ones.
        """
        uid = stored.config.uid
        if is_served(self._world, stored.config):
            self._addresses[uid] = status.get("loadBalancer", {})
        elif self._addresses.get(uid) and self._addresses[uid] == status.get("loadBalancer"):
            return status | {"loadBalancer": {"ingress": None}}
        else:
            self._addresses.pop(uid, None)
        return status
