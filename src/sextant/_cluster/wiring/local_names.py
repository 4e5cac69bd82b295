"""Lets this machine's nodes have names that joined machines had before. See ``kinds.removed_nodes``."""

import asyncio
import logging

from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import further_nodes
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.identity import ensure_identity
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.kinds.removed_nodes import CONFIG_MAP, DAMAGED, NAMESPACE, recorded_epochs
from sextant._systems.etcd.engine import StoreError
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServer

logger = logging.getLogger("sextant.cluster")


async def take_local_names(server: ApiServer, layout: Layout, settings: ClusterSettings) -> None:
    """Give each local node that would be refused a new epoch, which revokes the name's former holder.

    It runs before the server is ready, and so before the nodes read their certificates.
    """
    if not settings.node:
        return
    names = [settings.effective_node_name, *(node.name for node in further_nodes(layout, settings))]
    pki = ClusterPKI(layout.pki, SystemClock())
    try:
        raised = await _raise_epochs(server, {name: pki.node_epoch(name) for name in names})
    except (StatusError, StoreError) as error:  # a full store, say, which is mended through this server
        logger.warning("a local node whose name is in %s may be refused until the next start: %s", CONFIG_MAP, error)
        return
    for name, epoch in raised.items():
        logger.warning("the node %s now runs on this machine: earlier certificates of that name are revoked", name)
        pki.set_node_epoch(name, epoch)
    if raised:
        await asyncio.to_thread(ensure_identity, layout, settings, settings.certificate_names)


async def _raise_epochs(server: ApiServer, own: dict[str, int]) -> dict[str, int]:
    """Raise the recorded epochs that are above this machine's ``own``, and return the new ones."""
    raised: dict[str, int] = {}

    def due(record: JSONObject) -> dict[str, int]:
        epochs = recorded_epochs(record)
        return {name: epochs[name] + 1 for name, epoch in own.items() if epoch < epochs.get(name, 0) < DAMAGED}

    async def transform(live: JSONObject | None) -> JSONObject:
        nonlocal raised
        assert live is not None
        raised = due(live)
        return {**live, "data": (live.get("data") or {}) | {name: str(epoch) for name, epoch in raised.items()}}

    store = server.registry.store_of("", "configmaps")
    with suppress_status(404):
        if due(await store.get(NAMESPACE, CONFIG_MAP)):
            await store.update(NAMESPACE, CONFIG_MAP, transform)
    return raised
