"""Writes single objects to the copy as a GitOps controller would, without a program or a socket in between."""

from collections.abc import AsyncIterator
from dataclasses import replace
from http import HTTPStatus
from urllib.parse import urlencode

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.managedfields import LAST_APPLIED
from sextant._shared.kube.apimachinery.patch.threeway import three_way
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.apply.journal import SERVER_METADATA
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.nulls import without_unset_fields
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, NAMESPACES, ResourceType
from sextant._shared.kube.client.rest import APPLY_PATCH, JSON, MERGE_PATCH, STRATEGIC_PATCH, RestClient
from sextant._shared.wire.http.messages import Headers, Peer, Request
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan import gaps
from sextant._tools.plan.caveats import Caveat, SkippedCheck
from sextant._tools.plan.changes.discovery import served
from sextant._tools.plan.changes.front import Front, WriteRequest
from sextant._tools.plan.changes.inferred_release import managed_part
from sextant._tools.plan.changes.refusals import refusal_of, with_fixed_fields, with_mistyped_fields
from sextant._tools.plan.gitops.kinds import Kinds
from sextant._tools.plan.gitops.model import Policy
from sextant._tools.plan.gitops.secrets import as_stored, is_secret
from sextant._tools.plan.model import Refusal, RefusedBy
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import Rehearsal

UNKNOWN_API: RefusedBy = "unknown API"
OUTSIDE = Policy("outside-the-repository")
_UPDATED_IN_PLACE = ("CustomResourceDefinition", "Namespace")
_MAX_ANNOTATION_BYTES = 256 << 10
_TOO_LONG = (
    "metadata.annotations: Too long: a client-side apply stores the manifest there, and it has more than 256 KiB; "
    "set the sync option ServerSideApply=true"
)


class Writer(Front):
    """A front that makes its own requests. ``is_of_commit`` says that the copy was built from a base commit."""

    def __init__(self, copy: Rehearsal, source: RestClient | None, redactor: Redactor, *, is_of_commit: bool) -> None:
        super().__init__(copy, source, redactor, "")
        self.kinds = Kinds(served(copy))
        self.is_of_commit = is_of_commit
        self.awaiting_namespace: list[JSONObject] = []
        """Stand-ins that appear with their namespace. They are no part of the change."""
        self._has_new_definitions = False

    def _redacted(self, write: WriteRequest, old: JSONObject) -> WriteRequest:
        if self.is_of_commit:  # its placeholders are from this run, so they can be compared
            return replace(write, body=self.redactor.secret(write.body))
        return super()._redacted(write, old)

    def assume(self, caveat: Caveat, ref: ObjectRef) -> None:
        is_about_reading = isinstance(caveat, SkippedCheck) and caveat.what == gaps.UNREAD_OBJECTS
        if not (self.is_of_commit and is_about_reading):  # the base commit says which objects exist
            super().assume(caveat, ref)

    def stored(self, ref: ObjectRef) -> JSONObject | None:
        """Return an object of the copy in its storage version. It must not be modified."""
        resource = self.kinds.any_version(ref.group, ref.kind)
        return self.copy.cluster.mirror.get(resource, ref.namespace, ref.name) if resource else None

    async def placed(self, obj: JSONObject, policy: Policy) -> JSONObject:
        """Return an object with its namespace, once the definitions that were written before it are served."""
        if self._has_new_definitions and obj["kind"] != CUSTOMRESOURCEDEFINITIONS.kind:
            await self.copy.cluster.workers.wait_idle()
            self.kinds = Kinds(served(self.copy))
            self._has_new_definitions = False
        return self.kinds.placed(obj, policy.namespace)

    async def apply(self, obj: JSONObject, policy: Policy, earlier: JSONObject | None = None) -> Refusal | None:
        """Apply a ``placed`` object. ``earlier`` is what was applied last time, if that is known."""
        ref = ObjectRef.of(obj)
        resource = self.kinds.of(obj)
        if resource is None:
            return Refusal(ref, UNKNOWN_API, f"the cluster does not serve {ref.kind} in version {obj['apiVersion']}")
        if resource.namespaced and not ref.namespace:
            return Refusal(ref, "missing namespace", "it names no namespace, and what deploys it sets none")
        is_too_long = policy.records_manifest(obj) and len(orjson.dumps(obj)) > _MAX_ANNOTATION_BYTES
        if is_too_long and await self.would_change(obj, policy):
            return Refusal(ref, "validation", _TOO_LONG)
        self._has_new_definitions |= resource == CUSTOMRESOURCEDEFINITIONS
        live = self.stored(ref)
        is_forced = live is not None and (policy.recreates(obj) or policy.recreates(live))
        is_replaced = _is_replaced(obj, live, policy) and ref.kind not in _UPDATED_IN_PLACE
        if is_forced and is_replaced and await self.would_change(obj, policy):
            return await self._recreate(obj, policy)
        try:
            await self.write(await self._request(resource, obj, policy, earlier))
        except StatusError as error:
            if error.reason != "Invalid" or not is_forced:
                return with_fixed_fields(refusal_of(ref, with_mistyped_fields(error, resource, obj)), live, obj)
            return await self._recreate(obj, policy)
        if self.written.get(ref) == "deleted" and not meta.deletion_timestamp(self.stored(ref) or {}):
            self.written[ref] = "changed"
        return await self._add_stand_ins(ref.name) if resource == NAMESPACES else None

    async def _add_stand_ins(self, namespace: str) -> Refusal | None:
        for obj in (one for one in self.awaiting_namespace if meta.namespace(one) == namespace):
            if refusal := await self.apply(obj, OUTSIDE):
                return refusal
            self.written.pop(ObjectRef.of(obj), None)
        return None

    async def would_change(self, obj: JSONObject, policy: Policy) -> bool:
        ref = ObjectRef.of(obj)
        resource = self.kinds.of(obj)
        if resource is None or not self.stored(ref):
            return True
        live = await self.client.get(resource, ref.name, ref.namespace)
        try:
            result = await self.send(await self._request(resource, obj, policy, None), dry_run=True)
        except StatusError:
            return True  # the real write reports it
        return any(result.get(field) != live.get(field) for field in {*result, *live} - {"metadata", "status"})

    async def delete(self, ref: ObjectRef) -> Refusal | None:
        resource = self.kinds.any_version(ref.group, ref.kind)
        if resource is None:
            return None
        try:
            with suppress_status(HTTPStatus.NOT_FOUND):
                await self.write(_write_request("DELETE", resource, ref, {"propagationPolicy": "Background"}))
        except StatusError as error:
            return refusal_of(ref, error)
        return None

    async def _recreate(self, obj: JSONObject, policy: Policy) -> Refusal | None:
        ref = ObjectRef.of(obj)
        if refusal := await self.delete(ref):
            return refusal
        await self.copy.settle()
        if self.stored(ref):
            return Refusal(
                ref, "immutable field", "it is deleted in order to be created again, but a finalizer holds it"
            )
        return await self.apply(obj, policy)

    async def _request(
        self, resource: ResourceType, obj: JSONObject, policy: Policy, earlier: JSONObject | None
    ) -> WriteRequest:
        ref = ObjectRef.of(obj)
        live = await find(self.client, resource, ref.name, ref.namespace) if self.stored(ref) else None
        body = self._normalized(policy.adjusts(obj, live) if live else obj, live)
        manager = policy.field_manager
        if live and _is_replaced(obj, live, policy):
            body["metadata"]["resourceVersion"] = meta.resource_version(live)
            return _write_request("PUT", resource, ref, body, fieldManager=manager)
        if policy.is_server_side(obj):
            body = without_unset_fields(body)
            return _write_request("PATCH", resource, ref, body, APPLY_PATCH, fieldManager=manager, force="true")
        if live is None:
            return _write_request("POST", resource, ref, body, fieldManager=manager)
        registered = self.copy.cluster.api.server.registry.lookup(resource.group, resource.version, resource.plural)
        schema = registered.schema() if registered and registered.typed else None
        original = self._normalized(earlier or _last_applied(live, manager), live)
        patch = three_way(original, body, live, schema)
        return _write_request(
            "PATCH", resource, ref, patch, STRATEGIC_PATCH if schema else MERGE_PATCH, fieldManager=manager
        )

    def _normalized(self, obj: JSONObject, live: JSONObject | None) -> JSONObject:
        """Return a manifest without what the server sets, and without the values of a Secret."""
        metadata = {field: value for field, value in obj["metadata"].items() if field not in SERVER_METADATA}
        body = {field: value for field, value in obj.items() if field != "status"} | {"metadata": metadata}
        return self.redactor.secret(as_stored(body, live)) if is_secret(obj) else body


def _is_replaced(obj: JSONObject, live: JSONObject | None, policy: Policy) -> bool:
    return live is not None and (policy.replaces(obj) or policy.replaces(live))


def _last_applied(live: JSONObject, manager: str) -> JSONObject:
    """Return the manifest that was applied last: from its annotation, or else by the fields that the manager owns."""
    entries = (one for one in live["metadata"].get("managedFields") or () if not one.get("subresource"))
    fields = next((one.get("fieldsV1") for one in entries if one.get("manager") == manager), None)
    try:
        recorded = orjson.loads(meta.annotations(live).get(LAST_APPLIED, "null"))
    except orjson.JSONDecodeError:
        recorded = None
    return managed_part(live, None) | recorded if fields and isinstance(recorded, dict) else managed_part(live, fields)


def _write_request(
    method: str, resource: ResourceType, ref: ObjectRef, body: JSONObject, media_type: str = JSON, **query: str
) -> WriteRequest:
    async def content() -> AsyncIterator[bytes]:
        yield orjson.dumps(body)

    path = resource.path(ref.namespace, "" if method == "POST" else ref.name)
    headers = Headers({"content-type": media_type, "user-agent": "sextant-plan"})
    return WriteRequest(
        Request(method, path, urlencode(query), headers, Peer("in-process"), content()), resource, ref, body
    )
