"""Controller references: adopting orphans, and releasing objects that no longer match the selector.

Upstream counterpart: ``pkg/controller/controller_ref_manager.go``.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import EVERYTHING, Selector
from sextant._shared.kube.apimachinery.meta import controller_of, labels
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.indexer import Indexer
from sextant._shared.kube.client.cache.lister import Lister
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.response_status import is_not_found
from sextant._shared.kube.client.rest import STRATEGIC_PATCH, RestClient

type Objects = list[JSONObject]

CONTROLLER_INDEX = "controller"


def controller_reference(owner: JSONObject, resource: ResourceType) -> JSONObject:
    """Return the reference that makes ``owner`` the controller of an object."""
    return {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "name": owner["metadata"]["name"],
        "uid": owner["metadata"]["uid"],
        "controller": True,
        "blockOwnerDeletion": True,
    }


def by_controller(obj: JSONObject) -> Iterable[str]:
    """Index function: the controller's UID and ``<kind>/<namespace>/<name>``, or ``orphan/<namespace>``."""
    reference = controller_of(obj)
    namespace = obj["metadata"].get("namespace", "")
    if reference is None:
        return (f"orphan/{namespace}",)
    return (reference["uid"], f"{reference['kind']}/{namespace}/{reference['name']}")


def candidates(store: Indexer, owner: JSONObject, selector: Selector = EVERYTHING) -> Objects:
    """Return the objects that ``owner`` controls or might adopt. ``store`` must have the controller index."""
    namespace = owner["metadata"].get("namespace", "")
    controlled = store.by_index(CONTROLLER_INDEX, owner["metadata"]["uid"])
    if not store.count(CONTROLLER_INDEX, f"orphan/{namespace}"):
        return controlled
    return controlled + [obj for obj in Lister(store).list(namespace, selector) if controller_of(obj) is None]


class OwnerGoneError(SextantError):
    """The cached owner has been deleted or is terminating."""


@dataclass(slots=True)
class AdoptionPlan:
    """Candidates by action: ``owned`` are kept, ``adopt`` get a controller reference, ``release`` lose it."""

    owned: Objects = field(default_factory=list)
    adopt: Objects = field(default_factory=list)
    release: Objects = field(default_factory=list)


def plan_claims(owner: JSONObject, selector: Selector, found: Iterable[JSONObject]) -> AdoptionPlan:
    """Classify candidates as owned, to adopt or to release. A terminating owner neither adopts nor releases."""
    claims = AdoptionPlan()
    metadata = owner["metadata"]
    is_deleting = bool(metadata.get("deletionTimestamp"))
    for obj in found:
        reference = controller_of(obj)
        is_match = selector.matches(labels(obj))
        if reference is not None:
            if reference["uid"] != metadata["uid"]:
                continue
            if is_match:
                claims.owned.append(obj)
            elif not is_deleting:
                claims.release.append(obj)
        elif is_match and not is_deleting and not obj["metadata"].get("deletionTimestamp"):
            claims.adopt.append(obj)
    return claims


class ControllerRefManager:
    """Adopts and releases objects of one kind for owners of another, like upstream's ControllerRefManager."""

    def __init__(self, client: RestClient, owners: ResourceType, owned: ResourceType) -> None:
        self._client = client
        self._owners = owners
        self._owned = owned

    async def claim(self, owner: JSONObject, selector: Selector, found: Iterable[JSONObject]) -> Objects:
        """Adopt the orphans among ``found`` that match ``selector``, and release owned objects that no longer match.

        Returns the objects that ``owner`` controls afterwards.
        """
        claims = plan_claims(owner, selector, found)
        if claims.adopt:
            # The cached owner may be gone already, and another of its name be there: only the server knows.
            await self._check_alive(owner)
        for obj in claims.release:
            await self._patch(obj, {"$patch": "delete", "uid": owner["metadata"]["uid"]})
        adopted = [obj for obj in claims.adopt if await self._adopt(owner, obj)]
        return claims.owned + adopted

    async def _adopt(self, owner: JSONObject, obj: JSONObject) -> bool:
        return await self._patch(obj, controller_reference(owner, self._owners))

    async def _check_alive(self, owner: JSONObject) -> None:
        metadata = owner["metadata"]
        live = await self._client.get(self._owners, metadata["name"], metadata.get("namespace", ""))
        if live["metadata"]["uid"] != metadata["uid"] or live["metadata"].get("deletionTimestamp"):
            raise OwnerGoneError(f"{self._owners} {metadata['name']!r} is gone or going: it adopts nothing")

    async def _patch(self, obj: JSONObject, reference: JSONObject) -> bool:
        """Patch one owner reference, with the UID as a precondition. Returns False if the object is gone."""
        metadata = obj["metadata"]
        patch = {"metadata": {"uid": metadata["uid"], "ownerReferences": [reference]}}
        try:
            await self._client.patch(
                self._owned, metadata["name"], patch, metadata.get("namespace", ""), content_type=STRATEGIC_PATCH
            )
        except StatusError as exc:
            if is_not_found(exc) or exc.code == 422:
                return False
            raise
        return True
