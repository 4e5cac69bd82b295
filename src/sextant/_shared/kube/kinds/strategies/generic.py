"""The base strategy of all kinds: generation, spec/status separation, metadata and immutable fields.

Upstream counterpart: rest.RESTCreateStrategy and RESTUpdateStrategy. All methods are pure over dicts; `prepare_*`
change their first argument in place and never write into `old`, whose parts they may share.
"""

import copy
from typing import TYPE_CHECKING, Any, ClassVar

from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.apimachinery.validation import (
    dns1123_subdomain,
    validate_generate_name,
    validate_object_meta,
    validate_object_meta_update,
)
from sextant._shared.kube.kinds.strategies.checks import STANDARD_FINALIZERS, qualified_finalizer
from sextant._shared.kube.kinds.strategies.required import schema_violations
from sextant._shared.kube.kinds.strategies.status import check_status, status_warnings

if TYPE_CHECKING:
    from collections.abc import Callable

    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError

_IDENTITY = frozenset({"apiVersion", "kind", "metadata"})
METADATA = Path("metadata")
SPEC = Path("spec")
ALL_METADATA = ("labels", "annotations", "finalizers")
# The built-in kinds whose generateName upstream validates on create only.
_ANY_PREFIX_ON_UPDATE = frozenset(
    """CSIDriver CSIStorageCapacity CertificateSigningRequest ClusterRole ClusterRoleBinding CronJob
    CustomResourceDefinition DaemonSet Deployment DeviceClass DeviceTaintRule Event HorizontalPodAutoscaler Job Lease
    NetworkPolicy PodCertificateRequest PodDisruptionBudget PodTemplate PriorityClass ReplicaSet ReplicationController
    ResourceQuota ResourceSlice Role RoleBinding Service ServiceCIDR StatefulSet""".split()  # noqa: SIM905
)


class Strategy:
    """Prepares and validates the objects of one kind. Subclasses add the kind's own rules."""

    # Checks metadata.name; per kind a DNS subdomain, label or path segment.
    name_check: Callable[[str], list[str]] = staticmethod(dns1123_subdomain)
    # Top-level fields whose change bumps metadata.generation; empty: the kind has no generation.
    generation_fields: ClassVar[tuple[str, ...]] = ()
    # Top-level fields that never change after creation.
    immutable_fields: ClassVar[tuple[str, ...]] = ()
    # Parts of metadata that the status endpoint may not write, besides ownerReferences.
    status_keeps: ClassVar[tuple[str, ...]] = ()
    # Parts of status that get no field manager at the status endpoint.
    status_resets: ClassVar[tuple[str, ...]] = ()
    # Whether a finalizer must be a standard one or have a domain.
    qualifies_finalizers: ClassVar[bool] = True
    # The same inside spec.
    immutable_spec_fields: ClassVar[tuple[str, ...]] = ()
    # Fields that selectors see as they stand, by path; kinds that compute theirs override `selectable`.
    selectable_paths: ClassVar[tuple[str, ...]] = ()
    # What the first status holds: fields that Go always writes out.
    new_status: ClassVar[JSONObject] = {}
    # Whether an object may bring its status along when it is created.
    creates_status: ClassVar[bool] = False
    # Whether an update's spec is ignored, so that it has no field manager.
    resets_spec: ClassVar[bool] = False
    # Why objects of this kind do nothing here; whoever writes one is warned.
    stored_only: ClassVar[str] = ""

    def __init__(self, *, namespaced: bool, has_status: bool, schema: str = "") -> None:
        self.namespaced = namespaced
        self.has_status = has_status
        self.schema = schema

    def prepare_create(self, obj: JSONObject) -> None:
        if self.generation_fields:
            obj.setdefault("metadata", {})["generation"] = 1
        if self.has_status:
            obj["status"] = copy.deepcopy(self.new_status) if self.new_status else {}

    def default_for_storage(self, obj: JSONObject) -> None:
        """Restore defaults that preparing has undone. Upstream does that on reading, so admission does not see it."""

    def migrate_deprecated_fields(self, obj: JSONObject) -> list[str]:  # noqa: ARG002 - kinds that have some override
        """Copy a new object's deprecated fields to their successors, and return the warnings about them."""
        return []

    def set_timestamps(self, new: JSONObject, old: JSONObject | None, now: float) -> None:
        """Set the times that the server keeps outside the metadata. ``old`` is None on create."""

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        """Preserve the status, and increment the generation if the desired state changed."""
        if self.has_status:
            _restore(new, old, "status")
        if self.generation_fields:
            generation = old.get("metadata", {}).get("generation") or 0
            new.setdefault("metadata", {})["generation"] = (
                generation + 1 if self.changes_generation(new, old) else generation or 1
            )

    def changes_generation(self, new: JSONObject, old: JSONObject) -> bool:
        return any(new.get(name) != old.get(name) for name in self.generation_fields)

    def prepare_status_update(self, new: JSONObject, old: JSONObject) -> None:
        """Restrict a status update to the status and the metadata fields that components write along with it."""
        for name in (set(new) | set(old)) - _IDENTITY - {"status"}:
            _restore(new, old, name)
        metadata, before = new.setdefault("metadata", {}), old.get("metadata", {})
        for name in ("ownerReferences", "generation", *self.status_keeps):
            _restore(metadata, before, name)

    def prepare_approval(self, new: JSONObject, now: str) -> None:
        """Prepare a write to the approval subresource (CertificateSigningRequest only)."""

    def validate_approval(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self.validate_status_update(new, old)

    def prepare_ephemeral_containers(self, new: JSONObject, old: JSONObject) -> None:
        """Restrict a write to the ephemeralcontainers subresource to those containers (Pod only)."""

    def validate_ephemeral_containers(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self.validate_status_update(new, old)

    def prepare_resize(self, new: JSONObject, old: JSONObject) -> None:
        """Restrict a write to the resize subresource to container resources (Pod only)."""

    def validate_resize(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self.validate_status_update(new, old)

    def validate(self, obj: JSONObject) -> list[FieldError]:
        errors = validate_object_meta(obj.get("metadata") or {}, self.namespaced, self.name_check, METADATA)
        return errors + self._check_finalizers(obj, {}) + self._with_schema_violations(obj, self.check(obj))

    def validate_metadata_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        errors = validate_object_meta_update(new.get("metadata") or {}, old.get("metadata") or {}, METADATA)
        return errors + self._check_finalizers(new, old)

    def _check_finalizers(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        if not self.qualifies_finalizers or not (names := (new.get("metadata") or {}).get("finalizers")):
            return []
        known, path = (old.get("metadata") or {}).get("finalizers") or (), METADATA.child("finalizers")
        return [
            error
            for position, name in enumerate(names)
            if name not in known
            for error in qualified_finalizer(name, path.index(position))
        ]

    def validate_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        errors = self.validate_metadata_update(new, old) + unchanged(new, old, self.immutable_fields)
        if self.schema and new.get("kind") not in _ANY_PREFIX_ON_UPDATE:
            errors += validate_generate_name(new.get("metadata") or {}, self.name_check, METADATA)
        if self.immutable_spec_fields:
            errors += unchanged(new.get("spec") or {}, old.get("spec") or {}, self.immutable_spec_fields, SPEC)
        return errors + self._with_schema_violations(new, self.check_update(new, old))

    def _with_schema_violations(self, obj: JSONObject, errors: list[FieldError]) -> list[FieldError]:
        """Add the schema's required-field and enum errors to ``errors``.

        Fields for which the kind-specific validation already reports an error are skipped.
        """
        generated = schema_violations(self.schema, obj) if self.schema else []
        if not generated:
            return errors
        exact = {error.field for error in errors}
        reported = exact | {place for path in exact for place in _ancestors(path)}
        # The error of a list's element may have been reported for the list.
        return errors + [
            error
            for error in generated
            if error.field not in reported and not (error.field.endswith("]") and _ancestors(error.field)[-1] in exact)
        ]

    def validate_status_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        return self.validate_metadata_update(new, old) + check_status(self.schema, new, old)

    def check(self, obj: JSONObject) -> list[FieldError]:  # noqa: ARG002 - kinds with rules override
        """Run the kind-specific validation.

        Metadata and the schema's required fields and enums are validated separately.
        """
        return []

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:  # noqa: ARG002 - kinds compare with old
        """Validate an updated object, apart from immutability. By default, the same checks as on create."""
        return self.check(new)

    def field_values(self, obj: JSONObject) -> dict[str, str]:
        """Return the object's values for the fields that field selectors support."""
        meta = obj.get("metadata") or {}
        values = {"metadata.name": meta.get("name") or ""}
        if self.namespaced:
            values["metadata.namespace"] = meta.get("namespace") or ""
        return {**values, **self.selectable(obj)}

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {path: _text_at(obj, path) for path in self.selectable_paths}

    def warnings(self, obj: JSONObject) -> list[str]:  # noqa: ARG002 - kinds that warn override
        return [self.stored_only] if self.stored_only else []

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:  # noqa: ARG002 - kinds compare with old
        """Return the warnings of an update of the main endpoint. By default, the same as on create."""
        return self.warnings(new)

    def warnings_on_status_update(self, new: JSONObject) -> list[str]:
        return status_warnings(self.schema, new)


class CustomResourceStrategy(Strategy):
    """Strategy of custom resources.

    Every field except metadata and status counts as desired state, and the status subresource cannot change metadata.
    """

    qualifies_finalizers = False
    status_keeps = ALL_METADATA

    def prepare_create(self, obj: JSONObject) -> None:
        obj.setdefault("metadata", {})["generation"] = 1
        if self.has_status:
            obj.pop("status", None)

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        if self.has_status:
            _restore(new, old, "status")
        generation = old.get("metadata", {}).get("generation") or 0
        changed = self._desired(new) != self._desired(old)
        new.setdefault("metadata", {})["generation"] = generation + 1 if changed else generation or 1

    def prepare_status_update(self, new: JSONObject, old: JSONObject) -> None:
        super().prepare_status_update(new, old)
        metadata = new["metadata"]
        kept = {name: metadata[name] for name in ("managedFields", "resourceVersion") if name in metadata}
        before = {k: v for k, v in old.get("metadata", {}).items() if k not in ("managedFields", "resourceVersion")}
        new["metadata"] = {**before, **kept}

    def warnings(self, obj: JSONObject) -> list[str]:
        return self.warnings_on_update(obj, {})

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:
        """Warn of new finalizers whose names lack a domain."""
        added, before = ({*((obj.get("metadata") or {}).get("finalizers") or ())} for obj in (new, old))
        return [
            f'metadata.finalizers: "{name}": prefer a domain-qualified finalizer name '
            f"{'including a path (/) ' if '.' in name else ''}"
            "to avoid accidental conflicts with other finalizer writers"
            for name in sorted(added - before - STANDARD_FINALIZERS)
            if "/" not in name
        ]

    def _desired(self, obj: JSONObject) -> JSONObject:
        skipped = _IDENTITY | {"status"} if self.has_status else _IDENTITY
        return {key: value for key, value in obj.items() if key not in skipped}


def changed(new: JSONObject, old: JSONObject, names: tuple[str, ...], path: Path) -> list[FieldError]:
    """Return a "field is immutable" error for each named field that changed. Zero and missing count as different."""
    return [field.immutable(path.child(name), new.get(name)) for name in names if new.get(name) != old.get(name)]


def unchanged(new: JSONObject, old: JSONObject, names: tuple[str, ...], path: Path | None = None) -> list[FieldError]:
    """Return a "field is immutable" error for each named field that changed. Missing and empty count as equal."""
    return [
        field.immutable(path.child(name) if path else Path(name), new.get(name))
        for name in names
        if (new.get(name) or None) != (old.get(name) or None)
    ]


def _ancestors(path: str) -> list[str]:
    """Return the paths that contain this one, from the root ("") to its parent."""
    return ["", *(path[:position] for position, character in enumerate(path) if character in ".[")]


def _text_at(obj: Any, path: str) -> str:
    for step in path.split("."):
        obj = obj.get(step) if isinstance(obj, dict) else None
    return obj if isinstance(obj, str) else ""


def _restore(new: dict[str, Any], old: dict[str, Any], name: str) -> None:
    if name in old:
        new[name] = old[name]
    else:
        new.pop(name, None)
