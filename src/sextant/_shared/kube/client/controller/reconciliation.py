"""The context passed to a reconcile function: applying and reading objects, and updating the status."""

import hashlib
import logging
from collections.abc import Callable, Iterable, Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, overload

import msgspec
import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, clone, controller_of, deletion_timestamp, key_of, uid
from sextant._shared.kube.apimachinery.patch import merge
from sextant._shared.kube.apimachinery.status import StatusError, suppress_status
from sextant._shared.kube.client.cache.informer import Deleted, SharedInformer, last_state
from sextant._shared.kube.client.controller.caches import KindCache
from sextant._shared.kube.client.controller.conditions import Conditions
from sextant._shared.kube.client.controller.custom import CustomResource, Definition, resource_type
from sextant._shared.kube.client.controller.failures import RECOVERED, Failure, ObjectFailures
from sextant._shared.kube.client.controller.ownership import OWNER_ANNOTATION, OwnerWriter, can_reference, owner_name
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.events import EventRecorder, EventType
from sextant._shared.kube.client.generics import ObjectT
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import DEFAULT_DELETE, DeleteOptions, RestClient

type Kind = type[CustomResource[Any, Any]] | ResourceType
type AnyKind = type[CustomResource[Any, Any]] | ResourceType[Any, Any]

PRUNE_ANNOTATION = "sextant.dev/prune"
"""With the value "false", this annotation exempts an object from pruning."""


@dataclass(slots=True)
class OperatorDependencies:
    """The dependencies shared by all reconciliations of an operator."""

    name: str
    client: RestClient
    caches: Mapping[ResourceType, KindCache]
    discovery: Discovery
    recorder: EventRecorder
    # What was last applied: the digest of the intent, and the resourceVersion it had led to.
    applied: dict[tuple[ResourceType, str], tuple[bytes, str]] = field(default_factory=dict)
    namespace: str = ""
    """The only namespace that the caches hold, or "" for all."""
    wall_clock: Callable[[], float] | None = None
    """The source of the Unix time, if it is not the client's clock."""
    pruned: frozenset[tuple[ResourceType, ResourceType]] = frozenset()
    """The pairs of an owner's kind and a kind of its children that a reconciler prunes, in any version."""
    failures: dict[str, ObjectFailures] = field(default_factory=dict)
    """By the uid of each object for which a function is failing."""

    def now(self) -> float:
        return (self.wall_clock or self.client.clock.now)()

    def record_failure(self, obj: JSONObject, failure: Failure) -> None:
        """Leave the reason of a failure where ``kubectl describe`` shows it."""
        self.recorder.event(obj, "Warning", failure.reason, failure.message)

    def record_recovery(self, obj: JSONObject) -> None:
        """Follow the events of failures with one that ends them, unless another function still fails."""
        if uid(obj) not in self.failures:
            self.recorder.event(obj, "Normal", RECOVERED, "the failure has ended", has_own_limit=True)

    def cache_for(self, resource: ResourceType, namespace: str) -> KindCache | None:
        """Return the cache that has objects of a kind in ``namespace``, if there is one."""
        return self.caches.get(resource) if not resource.namespaced or self.namespace in ("", namespace) else None

    def forget(self, resource: ResourceType, deleted: Deleted) -> None:
        """Drop the records of a deleted object, but not that of a later apply under its name."""
        obj = last_state(deleted)
        self.failures.pop(uid(obj), None)
        known = self.applied.get((resource, key_of(obj)))
        if known is not None and int(known[1]) <= int(obj["metadata"]["resourceVersion"]):
            del self.applied[resource, key_of(obj)]


def _by_controller(obj: JSONObject) -> Iterable[str]:
    reference = controller_of(obj)
    return (reference["uid"],) if reference else ()


if TYPE_CHECKING:

    class _StatusOfKind:
        """Tells type checkers that the status of a ``Context[C]`` has the status type of the ``@crd`` class ``C``."""

        @overload
        def __get__[S](self, context: Context[CustomResource[Any, S]], owner: object) -> S: ...
        @overload
        def __get__(self, context: Context[Any], owner: object) -> Any: ...
        def __get__(self, context: Any, owner: object) -> Any: ...
        def __set__(self, context: Context[Any], status: Any) -> None: ...


class Context[C: CustomResource[Any, Any] | JSONMapping]:
    """The context of one reconciliation of one object.

    ``status`` is a copy that may be modified freely. It is written once, at the end, and only if it changed.
    """

    if TYPE_CHECKING:
        status: _StatusOfKind = _StatusOfKind()

    def __init__(self, surroundings: OperatorDependencies, definition: Definition, raw: JSONObject) -> None:
        self._in = surroundings
        self._definition = definition
        self._intended: set[tuple[str, str]] = set()  # by group_resource: an object is the same in every version
        self.retries = 0
        """How many calls in a row have failed for this object."""
        self.previous: JSONObject | None = None
        """The object as the last successful call saw it. None for the first call after the operator starts."""
        self.prunes = False
        """Whether the function prunes. What other functions apply is marked, so that pruning spares it."""
        self._load(raw)

    def _load(self, raw: JSONObject) -> None:
        definition = self._definition
        self._raw = raw
        self._old_status: JSONObject = raw.get("status") or {}
        metadata = raw["metadata"]
        self.conditions = Conditions(
            self._old_status.get("conditions") or [], metadata.get("generation", 0), self._in.now
        )
        kind = definition.status
        own = deepcopy(self._own_status())  # msgspec does not copy what is typed Any
        self.has_complete_status = kind is not type(None) and not _missing_fields(kind, own)
        """Whether the object's status has every field that its class requires. A new object has none of them."""
        self.status = deepcopy(self._old_status) if definition.is_foreign else None
        if kind is not type(None):
            self.status = msgspec.convert(own, kind) if self.has_complete_status else _PartialStatus(kind, own)

    @property
    def client(self) -> RestClient:
        """The REST client, for operations that the context does not offer."""
        return self._in.client

    @property
    def logger(self) -> logging.LoggerAdapter[logging.Logger]:
        """A logger whose records name the object."""
        fields = {"kind": self._definition.resource.kind, "key": key_of(self._raw)}
        return logging.LoggerAdapter(logging.getLogger("sextant.operator"), fields)

    def now(self) -> datetime:
        """Return the current time in UTC. In a test, it includes the virtual time that has passed."""
        return datetime.fromtimestamp(self._in.now(), UTC)

    async def apply(self, *objects: JSONMapping | CustomResource[Any, Any], adopt: bool = False) -> list[JSONObject]:
        """Server-side apply objects. By default they are owned by the reconciled object and in its namespace.

        An object that is unchanged since it was last applied is not sent again. Objects may contain Structs, or be
        instances of a ``@crd`` class.

        An existing object must be owned by the reconciled object, or have been applied by this operator and not for
        another owner. Any other raises ``NotOwnedError``, unless ``adopt`` is true: it is then overwritten, and deleted
        with its new owner.

        Kubernetes lets a namespaced object own only objects of its namespace. Any other gets the annotation
        ``sextant.dev/owner`` instead, and is neither pruned nor deleted with its owner: delete it in ``cleanup``.
        """
        return [await self._apply_one(_as_json(obj), adopt=adopt) for obj in objects]

    async def create_once(self, obj: JSONMapping | CustomResource[Any, Any]) -> JSONObject:
        """Like ``apply``, but an object that exists is returned unchanged. Use it for a generated password."""
        return await self._apply_one(_as_json(obj), updates=False)

    @overload
    async def get(self, resource: Kind, name: str, namespace: str | None = None) -> JSONObject | None: ...

    @overload
    async def get(
        self, resource: ResourceType[ObjectT, Any], name: str, namespace: str | None = None
    ) -> ObjectT | None: ...

    async def get(self, resource: AnyKind, name: str, namespace: str | None = None) -> Any:
        """Get an object, or None if it does not exist. The namespace defaults to the one that ``apply`` uses.

        A cached object is read from the cache, after that has caught up with the operator's own ``apply``. Any other
        is read from the API server.
        """
        resource = resource_type(resource)
        space = self._namespace_for(resource) if namespace is None else namespace
        cache = self._in.cache_for(resource, space)
        key = f"{space}/{name}" if space else name
        if cache is not None:
            known = self._in.applied.get((resource, key))
            if known is not None:
                await cache.wait_for(known[1])
            cached = cache.get(key)
            if cached is not None or cache.is_complete:
                return clone(cached)
        return await find(self._in.client, resource, name, space)

    async def patch(self, changes: JSONMapping) -> None:
        """Change the reconciled object now, with a JSON merge patch. The operator needs the ``patch`` verb for it."""
        metadata = self._raw["metadata"]
        written = await self._in.client.patch(
            self._definition.resource, metadata["name"], _as_json(changes), metadata.get("namespace", "")
        )
        if (written.get("status") or {}) == self._old_status:  # so the status can still be written on top of it
            self._raw = {
                **self._raw,
                "metadata": {**metadata, "resourceVersion": written["metadata"]["resourceVersion"]},
            }

    async def delete(self, resource: AnyKind, name: str, namespace: str | None = None) -> None:
        """Delete an object and its dependents, if it exists.

        It must be the reconciled object, or one that ``apply`` may change. Any other raises ``NotOwnedError``.
        """
        resource = resource_type(resource)
        orphans_by_default = (resource.group, resource.plural) in {("batch", "jobs"), ("", "replicationcontrollers")}
        options = DeleteOptions("Background") if orphans_by_default else DEFAULT_DELETE
        space = self._namespace_for(resource) if namespace is None else namespace
        await self._writer().delete(resource, name, space, options)

    def _writer(self, label: str = "") -> OwnerWriter:
        return OwnerWriter(self._in.client, self._in.name, self._raw, label)

    def event(self, kind: EventType, reason: str, message: str) -> None:
        """Record a "Normal" or "Warning" event. After 25 events, an object gets only one every five minutes."""
        self._in.recorder.event(self._raw, kind, reason, message)

    async def prune(self, owned: list[SharedInformer]) -> None:
        """Delete the objects that the reconciled object controls but that were not applied in this reconciliation.

        ``owned`` are the informers of the kinds to search. Objects that `PRUNE_ANNOTATION` exempts are kept.
        """
        for informer in owned:
            informer.store.add_index("pruned-by", _by_controller)
            for obj in informer.store.by_index("pruned-by", self._raw["metadata"]["uid"]):
                is_exempt = annotations(obj).get(PRUNE_ANNOTATION) == "false" or deletion_timestamp(obj)
                if (informer.resource.group_resource, key_of(obj)) not in self._intended and not is_exempt:
                    name, space = obj["metadata"]["name"], obj["metadata"].get("namespace", "")
                    options = DeleteOptions("Background", uid=uid(obj))
                    with suppress_status(404):
                        await self._in.client.delete(informer.resource, name, space, options=options)

    async def write_status(self) -> JSONObject | None:
        """Write status and conditions if they differ from what the object has. Returns the object if it was written.

        While a function fails for the object, the conditions say so, and ``observedGeneration`` may be held back.
        """
        if self._definition.is_foreign:
            return await self._write_foreign_status()
        failures = self._in.failures.get(uid(self._raw), ObjectFailures())
        generation, stored = self._raw["metadata"].get("generation", 0), self._old_status.get("conditions") or []
        conditions = failures.conditions(self.conditions.items, stored, generation, self._in.now)
        status = {**self._wanted_status(), **({"conditions": conditions} if conditions else {})}
        has_own_fields = self.status is not None and self._old_status
        was_written = has_own_fields or self._old_status.keys() & {"conditions", "observedGeneration"}
        if failures.has_verdict(self.conditions.items, generation) and (status or was_written):
            status["observedGeneration"] = generation
        elif "observedGeneration" in self._old_status:
            status["observedGeneration"] = self._old_status["observedGeneration"]
        if not status or status == self._old_status:
            return None
        resource, metadata = self._definition.resource, self._raw["metadata"]
        place = {key: metadata[key] for key in ("name", "namespace") if metadata.get(key)}
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": place, "status": status}
        return await self._in.client.apply(
            resource, body, field_manager=self._in.name, force=True, subresource="status"
        )

    def _wanted_status(self) -> JSONObject:
        return {} if self.status is None else _status_fields(self.status)

    async def _write_foreign_status(self) -> JSONObject | None:
        """Patch only the changed status fields of an object whose status other controllers may also write.

        Conditions are replaced as a whole, so the resourceVersion that was read is then a precondition.
        """
        wanted = dict(msgspec.to_builtins(self.status))
        if self.conditions.items != (self._old_status.get("conditions") or []):
            wanted["conditions"] = self.conditions.items
        if not (changes := merge.diff(self._old_status, wanted)):
            return None
        patch = {"status": changes}
        if "conditions" in changes:
            patch["metadata"] = {"resourceVersion": self._raw["metadata"]["resourceVersion"]}
        return await self._patch_status(patch)

    async def _patch_status(self, patch: JSONObject) -> JSONObject:
        """Send a patch to the status subresource, or to the object itself if its kind has none.

        The subresource is always tried first: once a CRD has gained one, the other patch is ignored without an error.
        """
        resource, metadata = self._definition.resource, self._raw["metadata"]
        name, namespace = metadata["name"], metadata.get("namespace", "")
        try:
            return await self._in.client.patch(resource, name, patch, namespace, subresource="status")
        except StatusError as error:
            if error.code not in (403, 404):
                raise
            served = await self._in.discovery.resource_of({"apiVersion": resource.api_version, "kind": resource.kind})
            if "status" in served.subresources:
                if error.code == 404:  # the CRD may have lost it
                    self._in.discovery.invalidate()
                raise
        try:
            return await self._in.client.patch(resource, name, patch, namespace)
        except StatusError as error:
            if error.code != 403:
                raise
            raise SextantError(
                f"{resource.group_resource} has no status subresource: add one to its CRD, "
                f"or allow the verb patch with Operator(rules=...): {error}"
            ) from error

    async def _apply_one(self, obj: JSONObject, *, adopt: bool = False, updates: bool = True) -> JSONObject:
        found = (await self._in.discovery.resource_of(obj)).type
        wanted = self._owned(found, obj)
        key = key_of(wanted)
        self._intended.add((found.group_resource, key))
        intent = orjson.dumps([wanted, adopt], option=orjson.OPT_SORT_KEYS)
        digest = hashlib.blake2b(intent, digest_size=16).digest()
        cache = self._in.cache_for(found, wanted["metadata"].get("namespace", ""))
        cached = cache.get(key) if cache else None
        if cached is not None and self._in.applied.get((found, key)) == (
            digest,
            cached["metadata"].get("resourceVersion"),
        ):
            unchanged: JSONObject = clone(cached)
            return unchanged
        writer = self._writer(cache.label if cache else "")
        if adopt:
            written = await writer.adopt(found, wanted)
        else:
            written = await writer.apply(found, wanted, cached, updates=updates)
        if cache is not None and cache.receives(written):
            # What ``create_once`` returns need not be what it was given.
            self._in.applied[found, key] = (digest if updates else b"", written["metadata"]["resourceVersion"])
        return written

    def _owned(self, resource: ResourceType, obj: JSONObject) -> JSONObject:
        owner, metadata = self._definition.resource, dict(obj["metadata"])
        mine = self._raw["metadata"]
        if resource.namespaced:
            metadata.setdefault("namespace", self._namespace_for(resource))
        namespace = metadata.get("namespace", "") if resource.namespaced else ""
        if can_reference(self._raw, namespace):
            reference = {
                "apiVersion": owner.api_version,
                "kind": owner.kind,
                "name": mine["name"],
                "uid": mine["uid"],
                "controller": True,
                "blockOwnerDeletion": True,
            }
            metadata.setdefault("ownerReferences", [reference])
        elif "ownerReferences" not in metadata:
            metadata["annotations"] = {**annotations(obj), OWNER_ANNOTATION: owner_name(self._raw, namespace)}
        pruned = ((parent.group_resource, child.group_resource) for parent, child in self._in.pruned)
        if not self.prunes and (owner.group_resource, resource.group_resource) in pruned:
            metadata["annotations"] = {PRUNE_ANNOTATION: "false", **(metadata.get("annotations") or {})}
        return {**obj, "metadata": metadata}

    def _namespace_for(self, resource: ResourceType) -> str:
        """Return where an object of a kind is applied, read and deleted if no namespace is given."""
        return (self._raw["metadata"].get("namespace") or "default") if resource.namespaced else ""

    def _own_status(self) -> Mapping[str, Any]:
        return {
            key: value for key, value in self._old_status.items() if key not in {"conditions", "observedGeneration"}
        }


def _as_json(obj: JSONMapping | CustomResource[Any, Any]) -> JSONObject:
    """Return an object with dicts in place of its Structs. An instance of a ``@crd`` class gets its type."""
    document: JSONObject = orjson.loads(orjson.dumps(obj, default=msgspec.to_builtins))
    if isinstance(obj, CustomResource):
        resource = resource_type(type(obj))
        document |= {"apiVersion": resource.api_version, "kind": resource.kind}
    return document


def _struct_fields(kind: Any) -> tuple[msgspec.structs.FieldInfo, ...]:
    return msgspec.structs.fields(kind) if isinstance(kind, type) and issubclass(kind, msgspec.Struct) else ()


def _missing_fields(kind: Any, status: Mapping[str, Any]) -> bool:
    return any(info.required and info.encode_name not in status for info in _struct_fields(kind))


class _PartialStatus:
    """A placeholder for a typed status that lacks required fields.

    Such a field can be read only after it is assigned.
    """

    def __init__(self, kind: Any, status: Mapping[str, Any]) -> None:
        vars(self)["_declared"] = {info.name: info for info in _struct_fields(kind)}
        for info in _struct_fields(kind):
            if info.encode_name in status:
                setattr(self, info.name, msgspec.convert(status[info.encode_name], info.type))
            elif not info.required:
                setattr(self, info.name, info.default_factory() if info.default is msgspec.NODEFAULT else info.default)

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(f"the status has no {name!r} yet: assign it first, or give the field a default")

    def __setattr__(self, name: str, value: Any) -> None:
        if name not in self._declared:
            raise AttributeError(f"the status has no field {name!r}")
        vars(self)[name] = value


def _status_fields(status: Any) -> JSONObject:
    if isinstance(status, _PartialStatus):
        values = vars(status)
        status = {info.encode_name: values[name] for name, info in values["_declared"].items() if name in values}
    fields: JSONObject = msgspec.to_builtins(status)
    return fields
