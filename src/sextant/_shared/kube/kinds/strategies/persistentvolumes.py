"""Strategies of PersistentVolume and PersistentVolumeClaim."""

import posixpath
from collections.abc import Iterator
from typing import ClassVar

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.claims import (
    VOLUME_MODES,
    check_access_modes,
    check_claim_spec,
    claim_warnings,
)
from sextant._shared.kube.kinds.strategies.declarative import (
    SUBDOMAIN,
    Required,
    Rule,
    enum,
    forbidden,
    present,
    struct,
)
from sextant._shared.kube.kinds.strategies.generic import METADATA, SPEC, Strategy, changed
from sextant._shared.kube.kinds.strategies.podwarnings import (
    DEPRECATED_NODE_LABELS,
    REMOVED_VOLUMES,
    node_term_warnings,
)
from sextant._shared.kube.kinds.strategies.scheduling import check_node_selector
from sextant._shared.kube.kinds.strategies.volumes import (
    ISCSI_LENGTH_TEXT,
    PERSISTENT_SOURCES,
    check_one_source,
    is_iscsi_name_too_long,
)

_CLASS_ANNOTATION = "volume.beta.kubernetes.io/storage-class"
_MOUNT_ANNOTATION = "volume.beta.kubernetes.io/mount-options"
_CLASS_WARNING = (
    f'metadata.annotations[{_CLASS_ANNOTATION}]: deprecated since v1.8; use "storageClassName" attribute instead'
)
_MOUNT_WARNING = (
    f'metadata.annotations[{_MOUNT_ANNOTATION}]: deprecated since v1.31; use "mountOptions" attribute instead'
)
_RECYCLE_WARNING = (
    "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach "
    "is to use dynamic provisioning."
)
_WITHOUT_MOUNT_OPTIONS = (
    "csi",
    "fc",
    "flexVolume",
    "flocker",
    "hostPath",
    "local",
    "portworxVolume",
    "scaleIO",
    "storageos",
)
_CLAIM_TEXT = (
    "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims"
)
_ATTRIBUTES_CLASS = "volumeAttributesClassName"
_SOURCES_WITHOUT_REFERENCE = (("", "PersistentVolumeClaim"), ("snapshot.storage.k8s.io", "VolumeSnapshot"))
_INLINE = "in the context of inline volumes"


def _check_capacity(capacity: JSONObject, path: Path) -> Iterator[FieldError]:
    if list(capacity) != ["storage"]:
        yield field.not_supported(path, capacity, ["storage"])
    for name, amount in capacity.items():
        if Quantity.parse(amount).nanos <= 0:
            yield field.invalid(path.key(name), amount, "must be greater than zero")


def _check_source(spec: JSONObject, path: Path) -> Iterator[FieldError]:
    yield from check_access_modes(spec, "", path)
    yield from check_one_source(spec, PERSISTENT_SOURCES, path)


def _check_source_settings(spec: JSONObject, path: Path) -> Iterator[FieldError]:
    if spec.get("local") is not None and spec.get("nodeAffinity") is None:
        yield field.required(path.child("nodeAffinity"), "Local volume requires node affinity")
    is_root = not posixpath.normpath((spec.get("hostPath") or {}).get("path") or ".").strip("/")
    if is_root and spec.get("persistentVolumeReclaimPolicy") == "Recycle":
        yield field.forbidden(
            path.child("persistentVolumeReclaimPolicy"), "may not be 'recycle' for a hostPath mount of '/'"
        )
    if spec.get(_ATTRIBUTES_CLASS) is not None:
        yield from checks.subdomain(spec[_ATTRIBUTES_CLASS], path.child(_ATTRIBUTES_CLASS))
        if spec.get("csi") is None:
            yield field.required(path.child("csi"), f"has to be specified when using {_ATTRIBUTES_CLASS}")


def _only(allowed: str) -> Rule:
    return lambda value, path: [] if value == allowed else [field.forbidden(path, f"may only be {allowed} {_INLINE}")]


_VOLUME_SPEC = struct(
    _check_source,
    _check_source_settings,
    capacity=Required(_check_capacity),
    persistentVolumeReclaimPolicy=enum("Delete", "Recycle", "Retain"),
    nodeAffinity=struct(required=Required(check_node_selector, "must specify required node constraints")),
    storageClassName=SUBDOMAIN,
    volumeMode=enum(*VOLUME_MODES),
)
INLINE_VOLUME_SPEC = struct(
    _check_source,
    csi=Required(detail=f"has to be specified {_INLINE}"),
    persistentVolumeReclaimPolicy=_only("Retain"),
    volumeMode=_only("Filesystem"),
    **dict.fromkeys(
        ("claimRef", "capacity", "nodeAffinity", "storageClassName"), forbidden(f"may not be specified {_INLINE}")
    ),
)


class PersistentVolumeStrategy(Strategy):
    new_status: ClassVar[JSONObject] = {"phase": "Pending"}

    def set_timestamps(self, new: JSONObject, old: JSONObject | None, now: float) -> None:
        """Record when the phase last changed, unless the client does."""
        status, before, name = new.setdefault("status", {}), (old or {}).get("status") or {}, "lastPhaseTransitionTime"
        if status.get("phase") != before.get("phase") and status.get(name) in (None, before.get(name)):
            status[name] = meta.rfc3339(now)
        elif name in before:
            status.setdefault(name, before[name])

    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        errors = _VOLUME_SPEC(spec, SPEC)
        if is_iscsi_name_too_long(meta.name(obj), spec):
            errors.append(
                field.invalid(SPEC.child("iscsi", "targetportal"), spec["iscsi"].get("targetPortal"), ISCSI_LENGTH_TEXT)
            )
        if _MOUNT_ANNOTATION in meta.annotations(obj) and present(spec, _WITHOUT_MOUNT_OPTIONS):
            text = "may not specify mount options for this volume type"
            errors.append(field.forbidden(METADATA.child("annotations", _MOUNT_ANNOTATION), text))
        return errors

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = new.get("spec") or {}, old.get("spec") or {}
        errors = self.check(new) + changed(after, before, ("volumeMode",), Path())
        sources, old_sources = (
            {name: spec[name] for name in present(spec, PERSISTENT_SOURCES)} for spec in (after, before)
        )
        if "csi" in sources and "csi" in old_sources:  # the expansion Secret may be added once
            added = {name: value for name, value in sources["csi"].items() if name == "controllerExpandSecretRef"}
            old_sources["csi"] = added | old_sources["csi"]
        if sources != old_sources:
            text = "spec.persistentvolumesource is immutable after creation"
            errors.append(field.forbidden(SPEC.child("persistentvolumesource"), text))
        if before.get("nodeAffinity") is not None and _with_stable_labels(after) != _with_stable_labels(before):
            text = "field is immutable, except for updating from beta label to GA"
            errors.append(field.invalid("nodeAffinity", after.get("nodeAffinity"), text))
        if before.get(_ATTRIBUTES_CLASS) is not None and after.get(_ATTRIBUTES_CLASS) is None:
            errors.append(
                field.forbidden(SPEC.child(_ATTRIBUTES_CLASS), "update from non-nil value to nil is forbidden")
            )
        return errors

    def warnings(self, obj: JSONObject) -> list[str]:
        spec, annotations = obj.get("spec") or {}, meta.annotations(obj)
        conditions = {
            _CLASS_WARNING: _CLASS_ANNOTATION in annotations,
            _MOUNT_WARNING: _MOUNT_ANNOTATION in annotations,
            _RECYCLE_WARNING: spec.get("persistentVolumeReclaimPolicy") == "Recycle",
        }
        found = [text for text, holds in conditions.items() if holds]
        selector = (spec.get("nodeAffinity") or {}).get("required") or {}
        for term, path in checks.items(selector, "nodeSelectorTerms", SPEC.child("nodeAffinity", "required")):
            found += node_term_warnings(term, path)
        return found + [
            f"spec.{REMOVED_VOLUMES[name]}"
            for name in present(spec, REMOVED_VOLUMES)
            if name not in ("flocker", "quobyte")
        ]

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {"name": meta.name(obj)}


def _with_stable_labels(spec: JSONObject) -> str:
    text = orjson.dumps(spec.get("nodeAffinity"), option=orjson.OPT_SORT_KEYS).decode()
    for label, advice in DEPRECATED_NODE_LABELS.items():
        if "beta." in label:
            text = text.replace(f'"key":"{label}"', f'"key":"{advice.split(chr(34))[1]}"')
    return text


class PersistentVolumeClaimStrategy(Strategy):
    def default_for_storage(self, obj: JSONObject) -> None:
        obj.setdefault("status", {}).setdefault("phase", "Pending")

    def prepare_create(self, obj: JSONObject) -> None:
        super().prepare_create(obj)
        _align_data_sources(obj.get("spec") or {}, {})

    def prepare_update(self, new: JSONObject, old: JSONObject) -> None:
        super().prepare_update(new, old)
        _align_data_sources(new.get("spec") or {}, old.get("spec") or {})

    def check(self, obj: JSONObject) -> list[FieldError]:
        return check_claim_spec(obj.get("spec") or {})

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before, status = new.get("spec") or {}, dict(old.get("spec") or {}), old.get("status") or {}
        _align_data_sources(before, before)
        errors = self.check(new) + changed(after, before, ("volumeMode",), Path())
        annotated, former = (meta.annotations(claim).get(_CLASS_ANNOTATION) for claim in (new, old))
        is_moved = (
            annotated is None and before.get("storageClassName") is None and after.get("storageClassName") == former
        )
        if (annotated or "") != (former or "") and not is_moved:
            errors.append(field.immutable(METADATA.child("annotations", _CLASS_ANNOTATION), annotated or ""))
        if _fixed_claim(after, old) != _fixed_claim(before, old):
            errors.append(field.forbidden(SPEC, _CLAIM_TEXT))
        size, capacity = _requested(after), Quantity.parse((status.get("capacity") or {}).get("storage") or 0)
        if size < _requested(before) and not capacity < size:
            path = SPEC.child("resources", "requests", "storage")
            errors.append(field.forbidden(path, "field can not be less than status.capacity"))
        is_reset = not after.get(_ATTRIBUTES_CLASS) and after.get(_ATTRIBUTES_CLASS) != before.get(_ATTRIBUTES_CLASS)
        if is_reset and status.get("currentVolumeAttributesClassName") is not None:
            text = "update to nil or empty is forbidden when status.currentVolumeAttributesClassName is not nil"
            errors.append(field.forbidden(SPEC.child(_ATTRIBUTES_CLASS), text))
        return errors

    def warnings(self, obj: JSONObject) -> list[str]:
        found = [_CLASS_WARNING] if _CLASS_ANNOTATION in meta.annotations(obj) else []
        return found + claim_warnings(obj.get("spec") or {}, "spec")

    def selectable(self, obj: JSONObject) -> dict[str, str]:
        return {"name": meta.name(obj)}


def _align_data_sources(spec: JSONObject, before: JSONObject) -> None:
    """Keep a claim's ``dataSource`` and ``dataSourceRef`` in sync, and drop those that Kubernetes does not honour."""
    if (spec.get("dataSourceRef") or {}).get("namespace") and before.get("dataSourceRef") is None:
        del spec["dataSourceRef"]
    source, reference = spec.get("dataSource"), spec.get("dataSourceRef")
    if source is not None and reference is None:
        is_known = (source.get("apiGroup") or "", source.get("kind")) in _SOURCES_WITHOUT_REFERENCE
        if is_known or present(before, ("dataSource", "dataSourceRef")):
            spec["dataSourceRef"] = dict(source)
        else:
            del spec["dataSource"]
    elif source is None and reference is not None and not reference.get("namespace"):
        spec["dataSource"] = {key: value for key, value in reference.items() if key != "namespace"}


def _fixed_claim(spec: JSONObject, old: JSONObject) -> JSONObject:
    """Return the part of a claim's ``spec`` that an update of the claim ``old`` must not change.

    The volume name and the storage class may be set once; the size and attributes class change while it is bound.
    """
    before, fixed = old.get("spec") or {}, dict(spec)
    if not before.get("volumeName"):
        fixed.pop("volumeName", None)
    if before.get("storageClassName") is None and meta.annotations(old).get(_CLASS_ANNOTATION) in (
        None,
        spec.get("storageClassName"),
    ):
        fixed.pop("storageClassName", None)
    resources, is_bound = spec.get("resources") or {}, (old.get("status") or {}).get("phase") == "Bound"
    requests = {**(resources.get("requests") or {}), "storage": None if is_bound else _requested(spec)}
    if is_bound:
        fixed.pop(_ATTRIBUTES_CLASS, None)
    return {**fixed, "resources": {**resources, "requests": requests}}


def _requested(spec: JSONObject) -> Quantity:
    return Quantity.parse(((spec.get("resources") or {}).get("requests") or {}).get("storage") or 0)
