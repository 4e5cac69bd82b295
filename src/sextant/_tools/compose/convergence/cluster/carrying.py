"""Carries the anonymous volumes of a project's workloads over to its containers."""

from collections.abc import Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.rebinding import rebind
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.projects import DISPOSABLE_ANNOTATION, EXTERNAL_ANNOTATION, FIELD_MANAGER, PROJECT_LABEL
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.convergence.cluster.sessions import in_session
from sextant._tools.compose.errors import RefusalError
from sextant._tools.project.workloads import volumes


@in_session
async def restore_claims(session: Session, uids: Mapping[str, str]) -> None:
    """Bind the dangling volumes of the claims with these ``uids`` again, each to a new claim of the former name."""
    for volume in (await session.client.list(PERSISTENTVOLUMES))["items"] or ():
        holder = volume["spec"].get("claimRef") or {}
        uid = uids.get(holder.get("name", ""))
        if uid and uid == annotation(volume, DISPOSABLE_ANNOTATION) and holder["namespace"] == session.place[1]:
            await _bind_again(session, holder["name"], volume)


async def _bind_again(session: Session, name: str, volume: JSONObject) -> None:
    client, (project, namespace) = session.client, session.place
    declared = volumes.claim(name)
    declared["metadata"]["namespace"] = namespace
    if (claim := await find(client, PERSISTENTVOLUMECLAIMS, name, namespace)) is None:
        # The binding is not applied, as a later apply of the project would then try to remove it.
        binding = {"volumeName": meta.name(volume), "storageClassName": volume["spec"].get("storageClassName", "")}
        claim = await client.create(PERSISTENTVOLUMECLAIMS, declared | {"spec": declared["spec"] | binding})
    if claim["spec"].get("volumeName") != meta.name(volume):  # the service has run since, with a new volume
        return
    declared["metadata"]["labels"] = {PROJECT_LABEL: project}
    declared["metadata"]["annotations"] = {EXTERNAL_ANNOTATION: "false", DISPOSABLE_ANNOTATION: "true"}
    await client.apply(PERSISTENTVOLUMECLAIMS, declared, field_manager=FIELD_MANAGER)
    await rebind(client, claim, RefusalError(f"the claim {name} was not bound: see whether the controllers run"))
