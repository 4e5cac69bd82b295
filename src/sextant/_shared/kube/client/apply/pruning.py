"""Deleting applied objects without losing data."""

from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.apply.stateless_kinds import may_hold_data
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, STATEFULSETS, ResourceType
from sextant._shared.kube.client.rest import DeleteOptions, RestClient

DATA_KINDS = ("Namespace", "CustomResourceDefinition", "PersistentVolumeClaim", "PersistentVolume")
"""The kinds whose deletion loses data. Pruning and rollbacks spare them."""
HOLDS_DATA = "it holds data"
OWNS_CLAIM = "it owns a volume claim"
MAY_HOLD_DATA = "it may hold data"
_RETENTION = "persistentVolumeClaimRetentionPolicy"
_CONFIRM_SECONDS = 60.0


class ClaimsAtRiskError(SextantError):
    """An object must not be deleted, as volume claims could go with it."""


class Pruner:
    """One pass of deletions. It reads the volume claims of a namespace once, so release claims before it."""

    def __init__(self, client: RestClient, discovery: Discovery) -> None:
        self._client = client
        self._discovery = discovery
        self._holders: dict[str, set[str]] = {}

    async def prune(self, resource: ResourceType, metadata: JSONObject, *, is_asked: bool = False) -> str:
        """Delete an object and return "", or return why that could lose data. Raise ClaimsAtRiskError if unsure.

        An object that only ``may_hold_data`` goes if that ``is_asked``, as by an annotation in its manifest.
        """
        if resource.kind in DATA_KINDS:
            return HOLDS_DATA
        namespace = metadata.get("namespace", "")
        if namespace not in self._holders:
            self._holders[namespace] = await claim_holders(self._client, self._discovery, namespace)
        if metadata["uid"] in self._holders[namespace]:
            return OWNS_CLAIM
        if may_hold_data(resource) and not is_asked:
            return MAY_HOLD_DATA
        with suppress_status(HTTPStatus.CONFLICT):  # it is gone, and someone else's object has its name
            await delete_object(self._client, resource, metadata["name"], namespace, metadata["uid"])
        return ""


async def release_claims(client: RestClient, resource: ResourceType, metadata: JSONObject) -> bool:
    """Make the claims that would be deleted with a StatefulSet outlive it. Return whether there may be any."""
    if (resource.group, resource.kind) != (STATEFULSETS.group, STATEFULSETS.kind):
        return False
    name = metadata["name"]
    namespace = metadata["namespace"]
    if (live := await find(client, STATEFULSETS, name, namespace)) is None:
        return False
    owns_claims = any(owner["uid"] == meta.uid(live) for _, owner in await claim_owners(client, namespace))
    if (live["spec"].get(_RETENTION) or {}).get("whenDeleted") == "Delete":
        live = await client.patch(STATEFULSETS, name, {"spec": {_RETENTION: {"whenDeleted": "Retain"}}}, namespace)
    elif not owns_claims:
        return False
    unconfirmed = ClaimsAtRiskError(
        f"statefulset/{name} is not deleted, as its volume claims could go with it: its controller has not "
        f"confirmed 'whenDeleted: Retain' within {_CONFIRM_SECONDS:.0f} s. Try again when it is running"
    )
    patience = Patience(client.clock, _CONFIRM_SECONDS)
    # Until its controller has seen that, it would put the owner references back.
    while (live.get("status") or {}).get("observedGeneration", 0) < live["metadata"]["generation"]:
        await patience.sleep_or_raise(unconfirmed)
        live = await client.get(STATEFULSETS, name, namespace)
    for claim in (await client.list(PERSISTENTVOLUMECLAIMS, namespace))["items"] or ():
        owners = meta.owner_references(claim)
        others = [owner for owner in owners if owner["uid"] != meta.uid(live)]
        if len(others) < len(owners):
            patch = {"metadata": {"ownerReferences": others or None}}
            await client.patch(PERSISTENTVOLUMECLAIMS, meta.name(claim), patch, namespace)
    return True


async def claim_owners(client: RestClient, namespace: str) -> list[tuple[str, JSONObject]]:
    """Return the owner references of the volume claims that are not being deleted, each after its claim's namespace."""
    with _reading_owners():
        claims = (await client.list(PERSISTENTVOLUMECLAIMS, namespace))["items"] or ()
        staying = (claim for claim in claims if not claim["metadata"].get("deletionTimestamp"))
        return [(meta.namespace(claim), owner) for claim in staying for owner in meta.owner_references(claim)]


@contextmanager
def _reading_owners() -> Iterator[None]:
    """Fail closed: the garbage collector also follows the references that this user may not read."""
    try:
        yield
    except StatusError as error:
        if error.code != HTTPStatus.FORBIDDEN:
            raise
        raise ClaimsAtRiskError(f"cannot tell which objects own a volume claim, so none is deleted: {error}") from error


async def claim_holders(client: RestClient, discovery: Discovery, namespace: str) -> set[str]:
    """Return the UIDs of the objects that own a volume claim, directly or through other objects.

    Such an object has to stay: its operator could restore a removed owner reference at any time. A pod does not
    count, as its claims are meant to end with it. The ``namespace`` "", that of a cluster-wide object, stands for all.
    """
    holders: set[str] = set()
    pending = await claim_owners(client, namespace)
    while pending:
        home, reference = pending.pop()
        if reference["uid"] in holders or (reference["apiVersion"], reference["kind"]) == ("v1", "Pod"):
            continue
        holders.add(reference["uid"])
        try:
            resource = (await discovery.resource_of(reference)).type
        except UnknownResourceError:  # the garbage collector cannot follow that reference either
            continue
        with _reading_owners():
            owner = await find(client, resource, reference["name"], home if resource.namespaced else "")
            if owner and meta.uid(owner) == reference["uid"]:
                pending += [(home, further) for further in meta.owner_references(owner)]
    return holders


async def delete_object(client: RestClient, resource: ResourceType, name: str, namespace: str, uid: str = "") -> None:
    """Delete an object, if it exists, and its dependents in the background."""
    with suppress_status(HTTPStatus.NOT_FOUND):
        await client.delete(resource, name, namespace, options=DeleteOptions(propagation="Background", uid=uid))
