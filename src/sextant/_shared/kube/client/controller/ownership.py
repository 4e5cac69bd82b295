"""Server-side apply that changes only the operator's own objects.

Each write carries the resourceVersion that was checked, so an object that appears or changes hands in between is never
overwritten.
"""

from copy import deepcopy
from dataclasses import dataclass
from typing import Final

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient

_NO_OBJECTS_VERSION: Final = "1"
"""The revision of an empty store. An apply ignores the version if it creates, and otherwise fails with a conflict."""
_CREATOR_ANNOTATION: Final = "sextant.dev/created-by"
_ATTEMPTS: Final = 5


class NotOwnedError(SextantError):
    """An object that was to be applied exists, and is somebody else's. The reconcile is retried with back-off."""


@dataclass(frozen=True, slots=True)
class OwnerApplier:
    """Applies objects as the field manager ``operator``, on behalf of the reconciled object with ``owner_uid``."""

    client: RestClient
    operator: str
    owner_uid: str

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
            if live is not None and not self._owns(live, wanted):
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
            metadata["annotations"] = {_CREATOR_ANNOTATION: self.operator}
        body = {**wanted, "metadata": metadata}
        return await self.client.apply(resource, body, field_manager=self.operator, force=True)

    def _has_reference(self, obj: JSONObject) -> bool:
        references = obj["metadata"].get("ownerReferences") or ()
        return self.owner_uid in (meta.uid(obj), *(reference["uid"] for reference in references))

    def _owns(self, live: JSONObject, wanted: JSONObject) -> bool:
        """Whether the reconciled object owns ``live``, or the operator has applied it and not for another object."""
        if self._has_reference(live):
            return True
        present, intended = meta.controller_of(live), meta.controller_of(wanted)
        if present and intended and (present["kind"], present["name"]) != (intended["kind"], intended["name"]):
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
    given = {key for key, value in obj["metadata"].items() if value}
    return obj.keys() <= {"apiVersion", "kind", "metadata"} and given <= {"name", "namespace"}


def _refusal(resource: ResourceType, live: JSONObject) -> str:
    subject = f"{resource.kind} {meta.key_of(live)}"
    if controller := meta.controller_of(live):
        return f"{subject} belongs to {controller['kind']} {controller['name']}: use another name"
    return (
        f"{subject} exists, and this operator did not make it: use another name, delete it, "
        "or take it over with ctx.apply(..., adopt=True)"
    )
