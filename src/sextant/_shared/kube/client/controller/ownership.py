"""Server-side apply and deletion that touch only the operator's own objects.

Each write carries the resourceVersion that was checked, so an object that appears or changes hands in between is never
overwritten or deleted.
"""

from copy import deepcopy
from dataclasses import dataclass, replace
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import DeleteOptions, RestClient

_NO_OBJECTS_VERSION: Final = "1"
"""The revision of an empty store. An apply ignores the version if it creates, and otherwise fails with a conflict."""
_CREATOR_ANNOTATION: Final = "sextant.dev/created-by"
OWNER_ANNOTATION: Final = "sextant.dev/owner"
"""Names the owner, as ``KIND NAMESPACE/NAME``, of an object that cannot have an owner reference to it."""
_ATTEMPTS: Final = 5
_LABELLED_LIKE_THEIR_PODS: Final = ("jobs.batch", "replicationcontrollers")


class NotOwnedError(SextantError):
    """An object that was to be applied or deleted is somebody else's. The reconcile is retried with back-off."""


def can_reference(owner: JSONObject, namespace: str) -> bool:
    """Whether an object in ``namespace``, or a cluster-scoped one for "", may have an owner reference to ``owner``."""
    return meta.namespace(owner) in ("", namespace)


def owner_name(owner: JSONObject, namespace: str) -> str:
    """Return how an object in ``namespace`` names ``owner``: with the owner's namespace only if that is another."""
    return f"{owner['kind']} {meta.name(owner) if can_reference(owner, namespace) else meta.key_of(owner)}"


def annotated_owner_keys(kind: str, obj: JSONObject) -> tuple[str, ...]:
    """Return the work queue key of the owner in `OWNER_ANNOTATION`, if that is of the given ``kind``."""
    found, _, key = meta.annotations(obj).get(OWNER_ANNOTATION, "").partition(" ")
    return (key,) if found == kind else ()


@dataclass(frozen=True, slots=True)
class OwnerWriter:
    """Applies and deletes objects as the field manager ``operator``, on behalf of the reconciled object ``owner``.

    What it applies gets the ``label``, if one is given.
    """

    client: RestClient
    operator: str
    owner: JSONObject
    label: str = ""

    async def adopt(self, resource: ResourceType, wanted: JSONObject) -> JSONObject:
        """Create or change ``wanted``, whoever has made it."""
        body = self._labelled(resource, wanted)
        return await self.client.apply(resource, body, field_manager=self.operator, force=True)

    async def delete(self, resource: ResourceType, name: str, namespace: str, options: DeleteOptions) -> None:
        """Delete an object, if it exists.

        Raises:
            NotOwnedError: the object is somebody else's.

        """
        attempts_left = _ATTEMPTS
        while live := await find(self.client, resource, name, namespace):
            if not self._owns(live, owner_name(self.owner, meta.namespace(live))):
                raise NotOwnedError(
                    f"{_whose(resource, live)}: catch NotOwnedError to leave it, or delete it with ctx.client.delete"
                )
            checked = replace(options, uid=meta.uid(live), resource_version=live["metadata"]["resourceVersion"])
            try:
                await self.client.delete(resource, name, namespace, options=checked)
            except StatusError as error:
                attempts_left -= 1
                if error.code not in (404, 409) or not attempts_left:
                    raise
            else:
                return

    async def apply(
        self, resource: ResourceType, wanted: JSONObject, cached: JSONObject | None, *, updates: bool
    ) -> JSONObject:
        """Create ``wanted``, or with ``updates`` also change it. ``cached`` may spare a read.

        Raises:
            NotOwnedError: the object is somebody else's.

        """
        live = cached if cached and self._has_reference(cached) else await self._read(resource, wanted)
        attempts_left = _ATTEMPTS
        while True:
            if live is not None and not self._owns(live, _owner_of(wanted)):
                if _has_no_fields(wanted):  # such as a Namespace, which only has to exist
                    return live
                raise NotOwnedError(_refusal(resource, live))
            if live is not None and not updates:
                return deepcopy(live)
            try:
                return await self._write(resource, wanted, live)
            except StatusError as error:
                attempts_left -= 1
                if error.code not in (409, 422) or not attempts_left:  # 422: the uid has changed
                    raise
                checked, live = live, await self._read(resource, wanted)
                if _precondition(live) == _precondition(checked):
                    raise

    async def _read(self, resource: ResourceType, wanted: JSONObject) -> JSONObject | None:
        return await find(self.client, resource, meta.name(wanted), meta.namespace(wanted))

    async def _write(self, resource: ResourceType, wanted: JSONObject, live: JSONObject | None) -> JSONObject:
        metadata = _precondition(live) | wanted["metadata"]
        if _has_no_fields(wanted):  # without a field, the API server would not record who has applied it
            metadata["annotations"] = {**meta.annotations(wanted), _CREATOR_ANNOTATION: self.operator}
        return await self.adopt(resource, {**wanted, "metadata": metadata})

    def _labelled(self, resource: ResourceType, obj: JSONObject) -> JSONObject:
        if not self.label:
            return obj
        labels = meta.labels(obj)
        if not labels and resource.group_resource in _LABELLED_LIKE_THEIR_PODS:  # the server's default for no labels
            template = (obj.get("spec") or {}).get("template") or {}
            labels = (template.get("metadata") or {}).get("labels") or {}
        return {**obj, "metadata": {**obj["metadata"], "labels": {**labels, self.label: "true"}}}

    def _has_reference(self, obj: JSONObject) -> bool:
        references = obj["metadata"].get("ownerReferences") or ()
        return meta.uid(self.owner) in (meta.uid(obj), *(reference["uid"] for reference in references))

    def _owns(self, live: JSONObject, intended: str) -> bool:
        """Whether the reconciled object owns ``live``, or the operator has applied it and not for another object.

        ``intended`` names the owner that ``live`` is meant to have, and is empty for none.
        """
        if self._has_reference(live):
            return True
        present = _owner_of(live)
        if present and intended and present != intended:
            return False
        return any(
            (entry.get("manager"), entry.get("operation")) == (self.operator, "Apply") and not entry.get("subresource")
            for entry in live["metadata"].get("managedFields") or ()
        )


def _precondition(live: JSONObject | None) -> JSONObject:
    if live is None:
        return {"resourceVersion": _NO_OBJECTS_VERSION}
    return {"uid": meta.uid(live), "resourceVersion": live["metadata"]["resourceVersion"]}


def _has_no_fields(obj: JSONObject) -> bool:
    metadata = {**obj["metadata"], "annotations": meta.annotations(obj).keys() - {OWNER_ANNOTATION}}
    given = {key for key, value in metadata.items() if value}
    return obj.keys() <= {"apiVersion", "kind", "metadata"} and given <= {"name", "namespace"}


def _owner_of(obj: JSONObject) -> str:
    """Return the name of an object's owner, as `owner_name` spells it, or an empty string."""
    if controller := meta.controller_of(obj):
        return f"{controller['kind']} {controller['name']}"
    return meta.annotations(obj).get(OWNER_ANNOTATION, "")


def _whose(resource: ResourceType, live: JSONObject) -> str:
    subject = f"{resource.kind} {meta.key_of(live)}"
    if owner := _owner_of(live):
        return f"{subject} belongs to {owner}"
    return f"{subject} exists, and this operator did not make it"


def _refusal(resource: ResourceType, live: JSONObject) -> str:
    if meta.controller_of(live):
        return f"{_whose(resource, live)}: use another name"
    return f"{_whose(resource, live)}: use another name, delete it, or take it over with ctx.apply(..., adopt=True)"
