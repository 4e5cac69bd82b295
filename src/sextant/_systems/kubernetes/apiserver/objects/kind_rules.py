"""What differs by kind and endpoint in a write: hooks, the fields that it may change, and its validation."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import TYPE_CHECKING

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.field import FieldError
from sextant._shared.kube.apimachinery.gvk import GroupKind, GroupResource
from sextant._shared.kube.apimachinery.managedfields import InOwnVersion, ResetFields
from sextant._shared.kube.kinds.strategies.generic import ALL_METADATA
from sextant._shared.kube.kinds.strategies.ratcheting import new_errors
from sextant._shared.kube.kinds.versions.profile import Quirk
from sextant._systems.kubernetes.apiserver.objects.conversions import Conversions
from sextant._systems.kubernetes.apiserver.persistence.fencing import Reservation

if TYPE_CHECKING:
    from sextant._shared.kube.apimachinery.schema import Schema
    from sextant._shared.kube.kinds.kinds import Resource
    from sextant._shared.kube.kinds.strategies import Strategy

_SUBRESOURCE_RESETS: dict[str, ResetFields] = {
    "approval": [("spec",), ("status", "certificate")],
    "finalize": [("status",)],
}


class WriteHooks:
    """Per-kind hooks around writes, such as cluster IP and port allocation. The default does nothing.

    ``begin`` may modify ``new``; ``end`` is told whether the write happened. ``old`` is None on create, ``new`` on
    delete.
    """

    async def begin(self, new: JSONObject, old: JSONObject | None, *, dry_run: bool) -> Reservation | None:
        """Allocate values, such as a cluster IP, before a write and set them in ``new``.

        If several API servers share the store, return the Reservation that must still hold at commit; otherwise None.
        """

    def end(self, new: JSONObject | None, old: JSONObject | None, *, written: bool) -> None:
        """Commit the reservations if the write happened, otherwise release them."""


NO_HOOKS = WriteHooks()
Expressions = Callable[[JSONObject, JSONObject | None, list[FieldError]], list[FieldError]]


@dataclass(frozen=True, slots=True)
class KindRules:
    """The per-kind configuration of a store.

    ``validate_schema`` enforces the schema on writes, for custom resources. ``expressions`` evaluates the schema's CEL
    rules: it takes the errors found so far and returns the final list. ``canonicalize`` applies today's zero values and
    defaults to an object that an older version stored, so that they do not count as changes. ``zero_object`` returns
    what every object of a built-in kind holds, which a creator therefore does not own.
    """

    resource: Resource
    schema: Callable[[], Schema | None]
    strategy: Strategy
    validate_schema: bool = False
    hooks: WriteHooks = NO_HOOKS
    expressions: Expressions | None = None
    canonicalize: Callable[[JSONObject], None] | None = None
    zero_object: Callable[[], JSONObject] = dict
    quirks: frozenset[Quirk] = frozenset()
    conversions: Conversions | None = None
    """For a kind whose API versions may have different paths."""
    updating: Callable[[JSONObject], AbstractContextManager[object]] = nullcontext
    """Returns the context in which a stored object is updated. In it, an older API keeps the object's newer fields."""

    def reset_fields(self, subresource: str) -> ResetFields:
        """Return the paths that no write at this endpoint makes a manager own.

        They are upstream's, which are not all that an endpoint discards: a pod's ``resize`` has none.
        """
        if subresource == "status" and self.validate_schema and Quirk.STATUS_OWNS_METADATA in self.quirks:
            return InOwnVersion([("spec",)]) if Quirk.STATUS_RESETS_OWN_VERSION in self.quirks else [("spec",)]
        if subresource == "status":
            kept: list[tuple[str, ...]] = [
                ("metadata", name) for name in ("ownerReferences", *self.strategy.status_keeps)
            ]
            if self.strategy.status_keeps == ALL_METADATA:
                kept = [("metadata",)]
            elif self.resource.kind == "Pod":
                kept.append(("metadata", "deletionTimestamp"))
            return [("spec",), *kept, *(("status", name) for name in self.strategy.status_resets)]
        if subresource in _SUBRESOURCE_RESETS:
            return _SUBRESOURCE_RESETS[subresource]
        paths: list[tuple[str, ...]] = [("spec",)] if self.strategy.resets_spec else []
        if self.resource.has_status and not subresource:
            paths.append(("status",))
        return InOwnVersion(paths) if self.validate_schema else paths

    @property
    def group_kind(self) -> GroupKind:
        return GroupKind(self.resource.group, self.resource.kind)

    @property
    def group_resource(self) -> GroupResource:
        return GroupResource(self.resource.group, self.resource.plural)


def restrict(rules: KindRules, new: JSONObject, old: JSONObject, subresource: str) -> None:
    """Undo an update's changes to fields that its endpoint may not write.

    The status subresource writes only ``status`` and metadata. The main endpoint does not write ``status`` if the
    kind has that subresource.
    """
    if subresource == "status":
        for key in [key for key in {**new, **old} if key not in {"status", "metadata", "apiVersion", "kind"}]:
            if key in old:
                new[key] = old[key]
            else:
                new.pop(key, None)
    elif rules.resource.has_status and not subresource:
        if "status" in old:
            new["status"] = old["status"]
        else:
            new.pop("status", None)
    elif subresource == "approval":
        conditions = (new.get("status") or {}).get("conditions") or []
        new["spec"] = old.get("spec") or {}
        new["status"] = _with_list(old.get("status") or {}, "conditions", conditions)
    elif subresource == "ephemeralcontainers":
        rules.strategy.prepare_ephemeral_containers(new, old)
    elif subresource == "resize":
        rules.strategy.prepare_resize(new, old)
    elif subresource == "finalize":
        finalizers = (new.get("spec") or {}).get("finalizers") or []
        new["spec"] = _with_list(old.get("spec") or {}, "finalizers", finalizers)
        new["status"] = old.get("status") or {}


def violations(rules: KindRules, new: JSONObject, old: JSONObject | None, subresource: str) -> list[FieldError]:
    schema, strategy = rules.schema() if rules.validate_schema else None, rules.strategy
    errors = [] if schema is None else _schema_violations(schema, new, subresource)
    if rules.expressions is not None:
        errors = rules.expressions(new, old, errors)
    if old is None:
        return errors + strategy.validate(new)
    if subresource in {"status", "binding"}:
        return errors + strategy.validate_status_update(new, old)
    if subresource == "approval":
        return errors + strategy.validate_approval(new, old)
    if subresource == "resize":
        broken = strategy.validate_resize(new, old)
    elif subresource == "ephemeralcontainers":
        broken = strategy.validate_ephemeral_containers(new, old)
    else:
        broken = strategy.validate_update(new, old)
    # What was stored under laxer rules can still be scaled, and rid of its finalizers.
    return errors + new_errors(broken, strategy.validate(old)) if broken else errors


def _schema_violations(schema: Schema, obj: JSONObject, subresource: str) -> list[FieldError]:
    """Validate a custom resource. At ``/status`` the status is the document, so the paths in details start there."""
    if subresource != "status":
        return schema.validate(obj)
    if "status" not in obj or "status" not in schema.properties:
        return []
    return [
        FieldError(
            error.type, "status" if error.field == "<nil>" else f"status.{error.field}", error.bad_value, error.detail
        )
        for error in schema.properties["status"].validate(obj["status"])
    ]


def _with_list(struct: JSONObject, name: str, items: Sequence[object]) -> JSONObject:
    rest = {key: value for key, value in struct.items() if key != name}
    return {**rest, name: items} if items else rest
