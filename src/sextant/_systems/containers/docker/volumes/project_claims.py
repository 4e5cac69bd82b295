"""Finds the claim in which a project already has the data of a volume that Docker Compose asks for.

A project's workloads have claims, but no volumes in the engine. Docker Compose would start them with empty ones.
"""

import asyncio
import os

from sextant._shared.foundation.files.folders import is_gone
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS, PERSISTENTVOLUMECLAIMS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.claim_names import anonymous_claim_name, object_name
from sextant._shared.kube.kinds.docker_annotations import TWIN_OF, annotation
from sextant._shared.kube.kinds.projects import (
    EXTERNAL_ANNOTATION,
    PROJECT_LABEL,
    RECORD_PREFIX,
    VOLUME_ANNOTATION,
    resource_name,
)
from sextant._systems.containers.docker.errors import ConflictError
from sextant._systems.containers.docker.model.extension import VolumeExtension


async def find_named(client: RestClient, project: str, name: str, folder: str = "") -> JSONObject | None:
    """Return the claim of the volume ``name``. The ``folder`` of the project, if known, decides between namesakes.

    Raises:
        ConflictError: several projects have such a claim.

    """
    claims = [one for one in await _claims_called(client, object_name(name)) if _is_volume(one, project, name)]
    if claims[1:]:
        own = [one for one in claims if await _is_of_folder(client, one, folder)]
        if len(own) != 1:
            namespaces = " and ".join(sorted(map(meta.namespace, claims)))
            raise ConflictError(
                f"create {name}: the projects in the namespaces {namespaces} each have data of that name: "
                "use 'sextant compose', which tells them apart by their folders"
            )
        claims = own
    return next(iter(claims), None)


async def find_anonymous(client: RestClient, project: str, service: str, target: str, folder: str) -> JSONObject | None:
    """Return the claim that the project in ``folder`` has for the path ``target`` of a service's first replica."""
    for claim in await _claims_called(client, anonymous_claim_name(f"{project}-{service}", target)):
        if not annotation(claim, VOLUME_ANNOTATION) and await _is_of_folder(client, claim, folder):
            return claim
    return None


def extension_for(claim: JSONObject) -> VolumeExtension:
    """Return the extension of a volume that has a project's existing claim."""
    return VolumeExtension(
        namespace=meta.namespace(claim),
        project=meta.labels(claim)[PROJECT_LABEL],
        claim=meta.name(claim),
        external=annotation(claim, EXTERNAL_ANNOTATION) == "true",
    )


async def _claims_called(client: RestClient, name: str) -> list[JSONObject]:
    selection = Selection(labels=f"{PROJECT_LABEL},!{TWIN_OF}", fields=f"metadata.name={name}")
    claims = (await client.list(PERSISTENTVOLUMECLAIMS, selection=selection))["items"] or ()
    return [claim for claim in claims if not meta.deletion_timestamp(claim)]


def _is_volume(claim: JSONObject, project: str, name: str) -> bool:
    if noted := annotation(claim, VOLUME_ANNOTATION):
        return noted == name
    return meta.labels(claim)[PROJECT_LABEL] == resource_name(project)  # releases before 0.3.0 noted no names


async def _is_of_folder(client: RestClient, claim: JSONObject, folder: str) -> bool:
    """Whether the record of a claim's project has this folder, or one that is gone because it has been moved."""
    record = await find(client, CONFIGMAPS, RECORD_PREFIX + meta.labels(claim)[PROJECT_LABEL], meta.namespace(claim))
    recorded = (record.get("data") or {}).get("folder", "") if record else ""
    if not (folder and recorded):
        return False
    return await asyncio.to_thread(_is_same_or_gone, recorded, folder)  # a network mount may hang


def _is_same_or_gone(recorded: str, folder: str) -> bool:
    return recorded == os.path.realpath(folder) or is_gone(recorded)
