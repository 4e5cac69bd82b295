"""Finds the served versions of the mesh's kinds, and installs the CRDs of missing ones. No CRD is ever changed."""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer, last_state
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.lookup import ensure
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.mesh.gatewayapi.classes import CONTROLLER, DEFAULT_CLASS
from sextant._systems.mesh.model.kinds import CUSTOM_KINDS, definitions

_GATHER_SECONDS = 0.5

logger = logging.getLogger("sextant.mesh")


async def define(client: RestClient, *, installs: bool = True) -> dict[str, ResourceType]:
    """Return the resource type of each served kind. With ``installs``, the CRDs of the others are installed first.

    Raises:
        TransportError: the discovery of a kind's group failed. Taking the kind as absent would drop its policies.

    """
    mapper, groups = await Discovery(client).mapper(), {resource.group for resource in CUSTOM_KINDS.values()}
    for group_version, reason in mapper.failed_groups.items():
        if group_version.partition("/")[0] in groups:
            raise TransportError(f"the discovery of {group_version} failed: {reason}", sent=True)
    versions: defaultdict[str, list[str]] = defaultdict(list)
    for resource in mapper:
        versions[resource.type.group_resource].append(resource.type.version)
    if installs and any(resource.group_resource not in versions for resource in CUSTOM_KINDS.values()):
        versions |= await _install(client, [crd for crd in definitions().values() if meta.name(crd) not in versions])
    served = {
        kind: wanted if wanted.version in offered else replace(wanted, version=offered[0])
        for kind, wanted in CUSTOM_KINDS.items()
        if (offered := versions[wanted.group_resource])
    }
    if "GatewayClass" in served:
        await ensure(
            client,
            served["GatewayClass"],
            {"metadata": {"name": DEFAULT_CLASS}, "spec": {"controllerName": CONTROLLER}},
        )
    return served


async def follow_definitions(client: RestClient, changed: Callable[[], Awaitable[None]]) -> None:
    """Call ``changed`` after each burst of changes to the CRDs of the mesh's kinds, until cancelled."""
    names, is_changed = {resource.group_resource for resource in CUSTOM_KINDS.values()}, asyncio.Event()

    def note(crd: JSONObject, *_more: object) -> None:
        if meta.name(crd) in names:
            is_changed.set()

    informer = SharedInformer(
        client, CUSTOMRESOURCEDEFINITIONS, selection=Selection(metadata_only=True), transform=bare
    )
    informer.add_handler(EventHandler(note, note, lambda deleted: note(last_state(deleted))))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(informer.run())
        while True:
            await is_changed.wait()
            await client.clock.sleep(_GATHER_SECONDS)
            is_changed.clear()
            await changed()


def bare(document: JSONObject) -> JSONObject:
    """Strip an object to what an informer needs to track it."""
    keys = document["metadata"].keys() & {"name", "namespace", "uid", "resourceVersion"}
    return {"metadata": {key: document["metadata"][key] for key in keys}}


async def _install(client: RestClient, missing: Iterable[JSONObject]) -> dict[str, list[str]]:
    """Create CRDs, wait until they are established, and return their served versions by name."""
    present = []
    for definition in missing:
        try:
            present.append(await ensure(client, CUSTOMRESOURCEDEFINITIONS, definition))
        except StatusError as error:
            if error.code not in (403, 422):
                raise
            logger.warning("%s is left out: %s", meta.name(definition), error)
    versions = {}
    for stored in present:
        current = stored
        async with timeout(client.clock, 60):
            while not _is_established(current):
                await client.clock.sleep(0 if current is stored else 0.05)
                current = await client.get(CUSTOMRESOURCEDEFINITIONS, meta.name(stored))
        versions[meta.name(stored)] = [version["name"] for version in current["spec"]["versions"] if version["served"]]
    return versions


def _is_established(definition: JSONMapping) -> bool:
    conditions = (definition.get("status") or {}).get("conditions") or ()
    return any((condition["type"], condition["status"]) == ("Established", "True") for condition in conditions)
