"""What ``sextant status`` warns of: lost volumes, hindered containers and closed Ingresses."""

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING

from sextant.client.resources import INGRESSCLASSES, INGRESSES, PERSISTENTVOLUMES
from sextant.client.rest import RestClient
from sextant.cluster._stores import unclaimed_volumes
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings
from sextant.cluster.supervision._hindered_containers import hindered_containers
from sextant.cluster.supervision.health import ANSWER_SECONDS
from sextant.cluster.systems import chosen
from sextant.cluster.wiring.remote import remote_endpoint
from sextant.foundation.errors import SextantError, one_sentence
from sextant.wire.http.messages import TransportError

if TYPE_CHECKING:
    from sextant.mesh.model.config import Config


async def object_warnings(layout: Layout, settings: ClusterSettings) -> list[str]:
    """Return a sentence on each finding, and on each check that has failed."""
    if not layout.kubeconfig.exists():  # only systems that need no API run
        return []
    client = remote_endpoint(layout.kubeconfig).client("sextant-cli")
    try:
        lines = await _checked("the volumes", _unused_volumes(layout, client)) if settings.node else []
        if any(system.name == "mesh" for system in chosen(settings)):
            lines += await _checked("the Ingresses", _closed_ingresses(client))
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


async def _closed_ingresses(client: RestClient) -> list[str]:
    return [
        f"{ingress.origin} answers 503 until you remove a restriction: {'; '.join(reasons)}"
        for ingress, reasons in await unenforced_restrictions(client)
        if reasons
    ]


async def unenforced_restrictions(client: RestClient) -> list[tuple["Config", tuple[str, ...]]]:
    """Return each Ingress of the gateway, with the restrictions that close it since the gateway cannot enforce them."""
    ingresses = (await client.list(INGRESSES, ""))["items"]
    if not ingresses:  # the mesh's model is slow to load
        return []
    from sextant.mesh.model.config import config_of
    from sextant.mesh.model.ingress import served_ingresses
    from sextant.mesh.model.ingress_annotations import annotations_of
    from sextant.mesh.model.push_context import World

    world = World()
    for stored in (await client.list(INGRESSCLASSES, ""))["items"]:
        world.put(config_of(INGRESSCLASSES.kind, stored))
    for stored in ingresses:
        world.put(config_of(INGRESSES.kind, stored))
    return [(ingress, annotations_of(world, ingress).unenforced) for ingress in served_ingresses(world, "")]
