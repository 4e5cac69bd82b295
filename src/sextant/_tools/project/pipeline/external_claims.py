"""The claims of a project's ``external`` volumes, which are never deleted with it."""

import json
import shlex
import string
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from typing import TYPE_CHECKING

from sextant._cluster.invocation import to_type
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION, VOLUME_ANNOTATION, ProjectService
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.deploying.shared_claims import (
    client_volume,
    list_claims,
    make_twin,
    original_of,
    remove_if_stale,
    share_claim,
)
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.rendering import render_manifests
from sextant._tools.project.records import list_records
from sextant._tools.project.trust.review import Concern
from sextant._tools.project.workloads import volumes

if TYPE_CHECKING:
    from sextant._tools.project.builds.release import Project
    from sextant._tools.project.trust.approval import Approver


def anonymous_in_use(services: Iterable[ProjectService]) -> set[str]:
    return {name for service in services for name in volumes.mounted_anonymously(service.workload)}


async def possibly_external(
    options: DevOptions, claims: Sequence[JSONObject], anonymous: Collection[str], tell: Callable[[str], None]
) -> set[str]:
    """Return the claims that the project's files call external, and the doubtful ones of ``claims`` (their metadata).

    A claim without the annotation, as 0.2.0's are, is doubtful unless the files make it or it is ``anonymous``.
    """
    unmarked = {claim["name"] for claim in claims if EXTERNAL_ANNOTATION not in (claim.get("annotations") or ())}
    unmarked -= set(anonymous)
    external: set[str] = set()
    reason = "the files and profiles in use do not mount it"
    try:
        contents = options.contents()
        external = contents.compose.external_claims
        unmarked -= _made_by(contents.compose.objects, unmarked)
        if unmarked:
            places = contents.manifest_places
            namespace = claims[0]["namespace"]
            manifests = await render_manifests(places, options.name, namespace, options.boundary)
            unmarked -= _made_by([manifest.obj for manifest in manifests], unmarked)
    except (SextantError, OSError) as error:
        reason = one_sentence(error)
    for name in sorted(unmarked):
        tell(f"warning: keeping {name}, which may be an external volume: {reason}")
    return external | unmarked


def _made_by(objects: Sequence[JSONObject], names: set[str]) -> set[str]:
    """Return the claims among ``names`` that are one of the ``objects``, or come from a StatefulSet's template."""
    declared = {meta.name(obj) for obj in objects if obj["kind"] == PERSISTENTVOLUMECLAIMS.kind}
    prefixes = {
        f"{meta.name(template)}-{meta.name(obj)}-"
        for obj in objects
        if obj["kind"] == "StatefulSet"
        for template in obj["spec"].get("volumeClaimTemplates") or ()
    }
    return {name for name in names if name in declared or name.rstrip(string.digits) in prefixes}


async def require_external(client: RestClient, project: Project, namespace: str, node: str | None = "") -> None:
    """Raise unless each external volume that the project mounts has a claim: here, in ``default``, or of a project.

    ``node`` is the local cluster's. In another cluster it is None, and only a claim in ``namespace`` counts.
    """
    mounted = {meta.name(obj) for obj in project.objects if obj["kind"] == PERSISTENTVOLUMECLAIMS.kind}
    for name in sorted(mounted & project.contents.compose.external_claims):
        if node is not None:
            await find_external(client, name, namespace, node)
        if not await find(client, PERSISTENTVOLUMECLAIMS, name, namespace):
            raise missing_external(name, namespace)


async def share_client_volumes(
    client: RestClient, project: Project, namespace: str, approver: Approver, is_own: Callable[[str], Awaitable[bool]]
) -> None:
    """Give ``namespace`` a twin of each of the project's volumes that a Docker client has made, after an approval.

    A volume needs none if it ``is_own``, as Docker Compose has made it for this project.
    A claim that the namespace has of its own takes precedence.
    """
    wanted = [obj for obj in project.contents.compose.objects if obj["kind"] == PERSISTENTVOLUMECLAIMS.kind]
    claims = await list_claims(client) if wanted else []
    near = {meta.name(claim): claim for claim in claims if meta.namespace(claim) == namespace}
    lasting = (claim for claim in claims if not meta.deletion_timestamp(claim))
    made = {client_volume(claim): claim for claim in lasting if client_volume(claim)}
    for obj in wanted:
        name = meta.name(obj)
        volume = annotation(obj, VOLUME_ANNOTATION)
        if name in near and await remove_if_stale(client, near[name], claims):
            del near[name]
        original = original_of(near[name], claims) if name in near else made.get(volume)
        if original and client_volume(original):
            if not await is_own(client_volume(original)):
                reason = f"is the volume {client_volume(original)} of a Docker client"
                await approver.decide([Concern(obj, reason, needs_approval=True)])
            if name not in near:
                await make_twin(client, original, name, namespace)


async def find_external(client: RestClient, name: str, namespace: str, node: str) -> bool:
    """Give ``namespace`` the claim of an external volume if another has it, and return whether it has the claim."""
    lenders = {"default", *(record.namespace for record in await list_records(client))}
    await share_claim(client, name, namespace, lenders, node)
    return await find(client, PERSISTENTVOLUMECLAIMS, name, namespace) is not None


def missing_external(name: str, namespace: str) -> DevError:
    claim = volumes.claim(name)
    claim["metadata"]["namespace"] = namespace
    command = f"echo {shlex.quote(json.dumps(claim))} | {to_type('apply', '-f', '-')}"
    return DevError(
        f'external volume "{name}" not found\nDocker\'s volumes are not visible here; to make an empty one: {command}'
    )
