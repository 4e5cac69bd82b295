"""What ``sextant status`` warns of: lost volumes, hindered containers, closed Ingresses and a refused MeshConfig."""

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Final

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.stores import unclaimed_volumes
from sextant._cluster.supervision.health import ANSWER_SECONDS
from sextant._cluster.supervision.hindered_containers import hindered_containers
from sextant._cluster.systems import chosen
from sextant._cluster.wiring.remote import remote_endpoint
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS, INGRESSCLASSES, INGRESSES, PERSISTENTVOLUMES
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError

if TYPE_CHECKING:
    from sextant._systems.mesh.model.config import Config
    from sextant._systems.mesh.model.push_context import World

MESH_CONFIG: Final = "istio-system/istio"
"""The ConfigMap that holds the MeshConfig."""


async def object_warnings(layout: Layout, settings: ClusterSettings) -> list[str]:
    """Return a sentence on each finding, and on each check that has failed."""
    if not layout.kubeconfig.exists():  # only systems that need no API run
        return []
    client = remote_endpoint(layout.kubeconfig).client("sextant-cli")
    try:
        lines = await _checked("the volumes", _unused_volumes(layout, client)) if settings.node else []
        if any(system.name == "mesh" for system in chosen(settings)):
            lines += await _checked("the Ingresses", closed_ingresses(client))
            lines += await _checked("the MeshConfig", _unapplied_mesh_config(client))
        return lines
    finally:
        await client.close()


async def container_warnings(layout: Layout) -> list[str]:
    """Return a sentence on each container that waits for the machine. The cluster need not be ready."""
    return await _checked("the containers", hindered_containers(layout))


async def _checked(subject: str, check: Awaitable[list[str]]) -> list[str]:
    try:
        return await asyncio.wait_for(check, ANSWER_SECONDS)
    except (SextantError, TransportError, OSError) as error:
        return [f"{subject} cannot be checked: {one_sentence(error)}"]


async def _unused_volumes(layout: Layout, client: RestClient) -> list[str]:
    names = set()
    for persistent in (await client.list(PERSISTENTVOLUMES))["items"]:
        source = persistent["spec"].get("local") or persistent["spec"].get("hostPath") or {}
        names.add(persistent["metadata"]["name"])
        names.update(source.get("path", "").split("/"))  # the owner may have made a new one for the directory
    return [
        f"{volume} has lost its PersistentVolume, as by a restore: its data stays there until you move or delete it"
        for volume in unclaimed_volumes(layout, names)
    ]


async def closed_ingresses(client: RestClient, verb: str = "answers") -> list[str]:
    """Return a sentence for each Ingress with a restriction that the gateway cannot enforce."""
    return [
        f"{ingress.origin} {verb} 503 until you remove a restriction: {'; '.join(reasons)}"
        for ingress, reasons in await unenforced_restrictions(client)
        if reasons
    ]


async def _unapplied_mesh_config(client: RestClient) -> list[str]:
    refusal = await mesh_config_refusal(client)
    effect = "the mesh keeps its last valid settings, and cannot start again"
    return [f"ConfigMap {MESH_CONFIG} is refused, so {effect}: {refusal}"] if refusal else []


async def mesh_config_refusal(client: RestClient) -> str:
    """Return why the mesh refuses the cluster's MeshConfig, or "" if it does not."""
    namespace, name = MESH_CONFIG.split("/")
    stored = await find(client, CONFIGMAPS, name, namespace) or {}
    if not (text := (stored.get("data") or {}).get("mesh")):
        return ""
    from sextant._systems.mesh.model.settings import refusals

    return "; ".join(refusals(text))


async def unenforced_restrictions(client: RestClient) -> list[tuple[Config, tuple[str, ...]]]:
    """Return each Ingress of the gateway, with the restrictions that close it since the gateway cannot enforce them."""
    world = await ingress_world(client)
    if world is None:
        return []
    from sextant._systems.mesh.model.ingress import served_ingresses
    from sextant._systems.mesh.model.ingress_annotations import annotations_of

    return [(ingress, annotations_of(world, ingress).unenforced) for ingress in served_ingresses(world, "")]


async def ingress_world(client: RestClient) -> World | None:
    """Return the mesh's model of the Ingresses and their classes, or None if there is no Ingress."""
    ingresses = (await client.list(INGRESSES, ""))["items"]
    if not ingresses:  # the mesh's model is slow to load
        return None
    from sextant._systems.mesh.model.config import config_of
    from sextant._systems.mesh.model.push_context import World

    world = World()
    for stored in (await client.list(INGRESSCLASSES, ""))["items"]:
        world.put(config_of(INGRESSCLASSES.kind, stored))
    for stored in ingresses:
        world.put(config_of(INGRESSES.kind, stored))
    return world
