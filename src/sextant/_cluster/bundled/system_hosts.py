"""Removes a system's objects from a shared store when the last control plane has turned that system off.

Each machine keeps a key for each such system that it is set to run, also while it is down: a mesh that only reboots
must keep its webhooks, or pods would start without their sidecars. See docs/format/machines.md.
"""

import logging
from collections.abc import Collection
from functools import partial
from typing import Final

from sextant._cluster.bundled.removal import remove_mesh_webhooks
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.kinds import bundled
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest, prefix_end
from sextant._systems.kubernetes.apiserver.egress import publish_local_registry
from sextant._systems.kubernetes.apiserver.server import ApiServer

_PREFIX: Final = "/sextant/system-hosts/v1/"

logger = logging.getLogger("sextant.cluster")


async def record_systems(
    server: ApiServer, host: str, running: Collection[str], members: Collection[str] | None
) -> None:
    """Record which systems the machine ``host`` runs. Call it before the record of bundled parts is rewritten.

    ``members`` are the cluster's control planes, if they are known. The keys of any others do not count.
    """
    ran_lately: list[str] = []
    with suppress_status(404):
        record = await server.registry.store_of("", "configmaps").get(bundled.NAMESPACE, bundled.CONFIG_MAP)
        ran_lately = (record.get("data") or {}).get(bundled.RUNNING_KEY, "").split()

    async def switch(system: str) -> None:
        prefix = f"{_PREFIX}{system}/".encode()
        if system in running:
            await server.engine.put(PutRequest(prefix + host.encode(), b""))
            return
        if (await server.engine.delete_range(DeleteRangeRequest(prefix + host.encode()))).deleted:
            ran_lately.append(system)
        if system not in ran_lately:
            return
        entries = (await server.engine.range(RangeRequest(prefix, prefix_end(prefix)))).kvs
        if any(members is None or entry.key.removeprefix(prefix).decode() in members for entry in entries):
            return
        if system == "mesh":
            await remove_mesh_webhooks(server.registry)
        else:
            await publish_local_registry("", server)

    for system in ("mesh", "registry"):
        name = f"hosts of the {system}"
        server.spawn(guard(name, partial(switch, system), server.clock, Backoff(0.5, 30.0), logger), name)
