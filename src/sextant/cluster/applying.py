"""The steps that ``sextant dev`` and the folder ``manifests/`` share to apply a set of objects and prune it."""

import contextlib
from http import HTTPStatus

from sextant.apimachinery import meta
from sextant.apimachinery.status import StatusError, suppress_status
from sextant.client.discovery import Discovery, UnknownResourceError
from sextant.client.lookup import find
from sextant.client.resources import PERSISTENTVOLUMECLAIMS, ResourceType
from sextant.client.response_status import is_not_found
from sextant.client.rest import DeleteOptions, RestClient
from sextant.foundation.clock import Clock
from sextant.foundation.jsonio import JSONObject

FIRST_KINDS = ("Namespace", "CustomResourceDefinition")
"""The kinds that other objects need, and that are therefore applied before them."""
DATA_KINDS = (*FIRST_KINDS, "PersistentVolumeClaim", "PersistentVolume")
"""The kinds whose deletion loses data. Pruning and rollbacks spare them."""
_POLL_SECONDS, _POLLS = 0.1, 100


async def resource_type_of(discovery: Discovery, obj: JSONObject, clock: Clock, *, may_appear: bool) -> ResourceType:
    """Return an object's resource type. With ``may_appear``, wait for its definition to be established."""
    for _ in range(_POLLS if may_appear else 0):
        with contextlib.suppress(UnknownResourceError):
            return (await discovery.resource_of(obj)).type
        await clock.sleep(_POLL_SECONDS)
    return (await discovery.resource_of(obj)).type


async def allow_recreate_strategy(
    client: RestClient, resource: ResourceType, live: JSONObject, obj: JSONObject
) -> None:
    """Prepare a Deployment for the strategy Recreate, which forbids the defaulted rollingUpdate that apply keeps."""
    if resource.kind == "Deployment" and _strategy(obj) == "Recreate" != _strategy(live):
        patch = {"spec": {"strategy": {"type": "Recreate", "rollingUpdate": None}}}
        await client.patch(resource, obj["metadata"]["name"], patch, obj["metadata"].get("namespace", ""))


def _strategy(deployment: JSONObject) -> str:
    strategy = spec.get("strategy") if isinstance(spec := deployment.get("spec"), dict) else None
    return str(strategy.get("type", "")) if isinstance(strategy, dict) else ""


async def claim_owners(client: RestClient, namespace: str) -> list[tuple[str, JSONObject]]:
    """Return the owner references of the volume claims that are not being deleted, each after its claim's namespace."""
    with suppress_status(HTTPStatus.FORBIDDEN):  # dev's pruning reports the kinds that cannot be listed
        claims = (await client.list(PERSISTENTVOLUMECLAIMS, namespace))["items"] or ()
        staying = (claim for claim in claims if not claim["metadata"].get("deletionTimestamp"))
        return [(meta.namespace(claim), owner) for claim in staying for owner in meta.owner_references(claim)]
    return []


async def claim_holders(client: RestClient, discovery: Discovery, namespace: str) -> set[str]:
    """Return the UIDs of the objects that own a volume claim, directly or through objects that can be read.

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
        with suppress_status(HTTPStatus.FORBIDDEN):
            owner = await find(client, resource, reference["name"], home if resource.namespaced else "")
            if owner and meta.uid(owner) == reference["uid"]:
                pending += [(home, further) for further in meta.owner_references(owner)]
    return holders


async def delete_object(client: RestClient, resource: ResourceType, name: str, namespace: str, uid: str = "") -> None:
    """Delete an object, if it exists, and its dependents in the background."""
    try:
        await client.delete(resource, name, namespace, options=DeleteOptions(propagation="Background", uid=uid))
    except StatusError as error:
        if not is_not_found(error):
            raise
