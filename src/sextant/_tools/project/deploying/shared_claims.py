"""Lets a project mount an ``external`` volume whose claim is in another namespace.

Docker's volumes belong to the machine, but a claim belongs to one namespace. So the project gets a twin of the claim,
bound to a PersistentVolume that only points to the original's. Deleting the twins deletes no data.
A volume that a Docker client has made is shared likewise. Its claim is in the engine's namespace, under another name.
"""

from collections.abc import Collection, Iterable
from http import HTTPStatus

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.apply.journal import wait_until_gone
from sextant._shared.kube.client.lookup import ensure
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, PODS
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.containers import ENGINE_NAMESPACE
from sextant._shared.kube.kinds.docker_annotations import (
    ENGINE_VOLUME,
    SAME_VOLUME,
    TWIN_OF,
    annotation,
    twin_volume_name,
)
from sextant._tools.project.errors import DevError

_BINDING_SECONDS = 120


async def share_claim(client: RestClient, name: str, namespace: str, lenders: Collection[str], node: str) -> None:
    """Give ``namespace`` a twin of the claim ``name``, if it lacks that and one of the namespaces ``lenders`` has it.

    A volume that nothing has used yet is made on ``node``.
    """
    listed = await list_claims(client)
    claims = {meta.namespace(claim): claim for claim in listed if meta.name(claim) == name}
    if (own := claims.get(namespace)) and not await remove_if_stale(client, own, listed):
        return
    homes = sorted(home for home, claim in claims.items() if home in lenders and TWIN_OF not in meta.labels(claim))
    if homes[1:]:
        raise DevError(f'external volume "{name}" is ambiguous: the namespaces {" and ".join(homes)} each have one')
    if homes:
        await make_twin(client, await _bound(client, claims[homes[0]], node), name, namespace)


async def list_claims(client: RestClient) -> list[JSONObject]:
    return list((await client.list(PERSISTENTVOLUMECLAIMS))["items"] or ())


def original_of(claim: JSONObject, claims: Iterable[JSONObject]) -> JSONObject | None:
    """Return the claim among ``claims`` that has a twin's data, or the claim itself if it is no twin."""
    if not (uid := meta.labels(claim).get(TWIN_OF)):
        return claim
    return next((other for other in claims if meta.uid(other) == uid), None)


def client_volume(claim: JSONObject) -> str:
    """Return the name of the volume that a Docker client has made with a claim, or ""."""
    return annotation(claim, ENGINE_VOLUME) if meta.namespace(claim) == ENGINE_NAMESPACE else ""


async def remove_if_stale(client: RestClient, claim: JSONObject, claims: Iterable[JSONObject]) -> bool:
    """Delete a twin whose original is not among ``claims``, and return whether it was one."""
    if original_of(claim, claims):
        return False
    if await _is_mounted(client, claim):
        raise DevError(f'external volume "{meta.name(claim)}" has been deleted: run "down" first')
    await client.delete(PERSISTENTVOLUMECLAIMS, meta.name(claim), meta.namespace(claim))
    await wait_until_gone(client, PERSISTENTVOLUMECLAIMS, claim)
    return True


async def is_lent(client: RestClient, uid: str) -> bool:
    """Whether a pod of another namespace mounts the volume of the claim with this UID."""
    twins: list[JSONObject] = []
    with suppress_status(HTTPStatus.FORBIDDEN):  # another cluster than the user's own, where no twins are made
        twins = (await client.list(PERSISTENTVOLUMECLAIMS, selection=Selection(labels=f"{TWIN_OF}={uid}")))["items"]
    return any([await _is_mounted(client, twin) for twin in twins or ()])


async def _is_mounted(client: RestClient, claim: JSONObject) -> bool:
    pods = (await client.list(PODS, meta.namespace(claim)))["items"] or ()
    sources = (volume.get("persistentVolumeClaim") for pod in pods for volume in pod["spec"].get("volumes") or ())
    return any(source["claimName"] == meta.name(claim) for source in sources if source)


async def _bound(client: RestClient, claim: JSONObject, node: str) -> JSONObject:
    name = meta.name(claim)
    namespace = meta.namespace(claim)
    if claim["metadata"].get("deletionTimestamp"):
        raise DevError(f'external volume "{name}" is being deleted in the namespace {namespace}')
    if not claim["spec"].get("volumeName"):
        annotations = {"volume.kubernetes.io/selected-node": node, **meta.annotations(claim)}
        await client.patch(PERSISTENTVOLUMECLAIMS, name, {"metadata": {"annotations": annotations}}, namespace)
    patience = Patience(client.clock, _BINDING_SECONDS)
    while not claim["spec"].get("volumeName"):
        await patience.sleep_or_raise(DevError(f"the claim {name} in the namespace {namespace} has got no volume"))
        claim = await client.get(PERSISTENTVOLUMECLAIMS, name, namespace)
    return claim


async def make_twin(client: RestClient, claim: JSONObject, twin_name: str, namespace: str) -> None:
    original = await client.get(PERSISTENTVOLUMES, claim["spec"]["volumeName"])
    if "local" not in original["spec"]:
        raise DevError(f'external volume "{meta.name(claim)}" is in another namespace, and not on a node\'s disk')
    place = {"name": twin_name, "namespace": namespace}
    name = twin_volume_name(meta.name(original), namespace)
    owner = {"apiVersion": "v1", "kind": "PersistentVolume", "name": meta.name(original), "uid": meta.uid(original)}
    metadata = {"name": name, "annotations": {SAME_VOLUME: meta.name(original)}, "ownerReferences": [owner]}
    spec = original["spec"] | {"claimRef": place, "persistentVolumeReclaimPolicy": "Retain"}
    await ensure(client, PERSISTENTVOLUMES, {"metadata": metadata, "spec": spec})
    await client.patch(PERSISTENTVOLUMES, name, {"spec": {"claimRef": {"uid": None}}})  # of an earlier twin
    twin = {"metadata": {**place, "labels": {TWIN_OF: meta.uid(claim)}}, "spec": claim["spec"] | {"volumeName": name}}
    if client_volume(claim):  # afterwards, the project may make a volume of that name
        twin["metadata"]["ownerReferences"] = [owner]
    await client.create(PERSISTENTVOLUMECLAIMS, twin)
