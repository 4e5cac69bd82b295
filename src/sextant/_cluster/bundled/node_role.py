"""The role label of a control plane's node. NodeRestriction forbids a node to give itself one."""

import asyncio

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Runner
from sextant._shared.kube.client.resources import NODES
from sextant._shared.kube.client.rest import RestClient, Selection

CONTROL_PLANE_LABEL = "node-role.kubernetes.io/control-plane"


async def keep_role_label(client: RestClient, name: str) -> None:
    """Label the Node ``name`` whenever it appears, until cancelled. A value stays: charts for k3s need "true"."""
    nodes = SharedInformer(client, NODES, selection=Selection(fields=f"metadata.name={name}"))

    async def label(_key: str) -> None:
        if (node := nodes.store.get(name)) is not None and CONTROL_PLANE_LABEL not in meta.labels(node):
            metadata = {"resourceVersion": node["metadata"]["resourceVersion"], "labels": {CONTROL_PLANE_LABEL: ""}}
            await client.patch(NODES, name, {"metadata": metadata})

    runner = Runner("node-role", label, client.clock)
    runner.watch(nodes, when=lambda old, new: old is None or new is None or meta.uid(old) != meta.uid(new))
    async with asyncio.TaskGroup() as group:
        group.create_task(nodes.run())
        group.create_task(runner.run())
