"""What the cluster's supervisor does for further nodes: it runs their agents, and deletes those that were removed."""

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from sextant._cluster.layout import Layout
from sextant._cluster.nodes import link
from sextant._cluster.nodes.members import FurtherNode, further_nodes, surplus_nodes
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision.readiness import check_api, check_further_node, wait_until
from sextant._cluster.supervision.supervisor import ProcessSpec
from sextant._cluster.systems import CONTROL_PLANE, NODE
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.programs import find_program
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import NODES
from sextant._systems.containers.runtime.system.mounts import mount_points

logger = logging.getLogger("sextant.nodes")


def further_parts(layout: Layout, settings: ClusterSettings, parts: Sequence[ProcessSpec]) -> list[ProcessSpec]:
    """Return the processes of the further nodes. Each runs as the first node's among ``parts`` does."""

    async def wait_ready(node: FurtherNode, since: float) -> None:
        await wait_until(partial(check_further_node, layout, node, since))

    return [
        replace(
            first,
            name=node.process_name,
            arguments=["run", NODE, "--data-dir", str(node.layout.root)],
            log_file=layout.logs / f"{node.process_name}.log",
            ready=partial(wait_ready, node),
            launcher=(find_program("nsenter"), f"--net={node.network_namespace}"),
            in_network=partial(link.entered, node.network_namespace),
            hold_file=node.hold_file,
        )
        for first in parts
        if first.name == NODE
        for node in further_nodes(layout, settings)
    ]


async def look_after_nodes(layout: Layout, settings: ClusterSettings, clock: Clock) -> None:
    """Delete the surplus nodes, and keep the rules of the link in place for as long as there are further nodes."""
    async with asyncio.TaskGroup() as group:
        for node in surplus_nodes(layout, settings) if CONTROL_PLANE not in settings.without else ():
            group.create_task(guard(node.process_name, partial(_delete, layout, node), clock, Backoff(1, 30), logger))
        if further_nodes(layout, settings):
            group.create_task(link.keep_rules(settings, clock))


async def _delete(layout: Layout, node: FurtherNode) -> None:
    """Delete a Node, and only then its directory, which reminds the next start if this one ends first."""
    await wait_until(partial(check_api, layout))
    client = connect(load_file(layout.kubeconfig).client_config(), user_agent="sextant-supervisor")
    try:
        with suppress_status(404):
            await client.delete(NODES, node.name)
    finally:
        await client.close()
    for suffix in ("crt", "key"):
        (layout.pki / f"node-{node.name}.{suffix}").unlink(missing_ok=True)
    await asyncio.to_thread(remove_directory, node)
    logger.info("node %s is deleted", node.name)


def remove_directory(node: FurtherNode) -> None:
    """Delete a node's directory. Raises ``OSError`` while anything, such as a pod's volume, is mounted in it."""
    root = node.layout.root.resolve()
    if mounted := [point for point in mount_points() if point.is_relative_to(root)]:
        raise OSError(f"{root} is not deleted while {mounted[0]} is mounted: unmount it")
    remove_tree(node.layout.root)
