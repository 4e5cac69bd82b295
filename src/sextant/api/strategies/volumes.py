"""Validation of pod volumes: exactly one source each, with that source's required fields."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from sextant.api.strategies import checks, trust
from sextant.api.strategies.claims import check_claim_spec
from sextant.api.strategies.containers import check_field_reference, check_resource_reference, relative_path
from sextant.apimachinery import field
from sextant.apimachinery.validation import dns1123_label, invalid_each

if TYPE_CHECKING:
    from collections.abc import Callable

    from sextant.apimachinery.field import FieldError, Path
    from sextant.foundation.jsonio import JSONObject

_MODE_TEXT = "must be a number between 0 and 0777 (octal), both inclusive"
_FILE_FIELDS = ("path", *trust.CERTIFICATE_FILES)
_HOST_PATH_TYPES = (
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
)
_VOLUME_FIELDS = (
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
)
# Sources that need certain fields and nothing more.
_NEEDS: dict[str, tuple[str, ...]] = {
    "awsElasticBlockStore": ("volumeID",),
    "azureDisk": ("diskName", "diskURI"),
    "azureFile": ("secretName", "shareName"),
    "cephfs": ("monitors",),
    "cinder": ("volumeID",),
    "csi": ("driver",),
    "flexVolume": ("driver",),
    "gcePersistentDisk": ("pdName",),
    "gitRepo": ("repository",),
    "glusterfs": ("endpoints", "path"),
    "iscsi": ("targetPortal", "iqn"),
    "nfs": ("server", "path"),
    "persistentVolumeClaim": ("claimName",),
    "photonPersistentDisk": ("pdID",),
    "portworxVolume": ("volumeID",),
    "quobyte": ("registry", "volume"),
    "rbd": ("monitors", "image"),
    "scaleIO": ("gateway", "system", "volumeName"),
    "secret": ("secretName",),
    "configMap": ("name",),
    "storageos": (),
    "vsphereVolume": ("volumePath",),
    "ephemeral": ("volumeClaimTemplate",),
}


def check_volumes(spec: JSONObject, path: Path) -> tuple[list[FieldError], set[str]]:
    """Validate a pod spec's volumes. Returns the errors and the volume names, for validating volume mounts."""
    errors: list[FieldError] = []
    names: set[str] = set()
    for volume, where in checks.items(spec, "volumes", path):
        name = volume.get("name") or ""
        problems = dns1123_label(name) if name else []
        if not name:
            errors.append(field.required(where.child("name"), ""))
        errors += invalid_each(where.child("name"), name, problems)
        if name and not problems and name in names:
            errors.append(field.duplicate(where.child("name"), name))
        names.add(name)
        errors += _check_source(volume, where)
    return errors, names


def _check_source(volume: JSONObject, path: Path) -> list[FieldError]:
    found = [name for name, value in volume.items() if name != "name" and isinstance(value, dict)]
    if not found:
        return [field.required(path, "must specify a volume type")]
    errors = [field.forbidden(path.child(name), "may not specify more than 1 volume type") for name in found[1:]]
    return errors + check_volume_source(found[0], volume[found[0]], path.child(found[0]))


def check_volume_source(kind: str, source: JSONObject, path: Path) -> list[FieldError]:
    errors = checks.present(source, _NEEDS.get(kind, ()), path)
    special = _SPECIAL.get(kind)
    return errors + special(source, path) if special else errors


def _check_keyed(source: JSONObject, path: Path) -> list[FieldError]:
    errors = _check_mode(source, "defaultMode", path)
    for item, where in checks.items(source, "items", path):
        errors += checks.present(item, ["key", "path"], where)
        if item.get("path"):
            errors += _check_file(item["path"], where.child("path"))
        errors += _check_mode(item, "mode", where)
    return errors


def _check_file(name: str, path: Path) -> list[FieldError]:
    """Validate a file name in a volume. Names starting with ".." are reserved for the node's atomic updates."""
    errors = relative_path(name, path)
    if name.startswith("..") and not name.startswith("../"):
        errors.append(field.invalid(path, name, "must not start with '..'"))
    return errors


def _check_mode(obj: JSONObject, name: str, path: Path) -> list[FieldError]:
    mode: Any = obj.get(name)
    bad = isinstance(mode, int) and not 0 <= mode <= 0o777
    return [field.invalid(path.child(name), mode, _MODE_TEXT)] if bad else []


def _check_downward(source: JSONObject, path: Path) -> list[FieldError]:
    errors = _check_mode(source, "defaultMode", path)
    for item, where in checks.items(source, "items", path):
        errors += checks.present(item, ["path"], where)
        if item.get("path"):
            errors += _check_file(item["path"], where.child("path"))
        if item.get("fieldRef"):
            errors += check_field_reference(item["fieldRef"], _VOLUME_FIELDS, where.child("fieldRef"))
        elif reference := item.get("resourceFieldRef"):
            errors += checks.present(reference, ["containerName"], where.child("resourceFieldRef"))
            errors += check_resource_reference(reference, where.child("resourceFieldRef"))
        else:
            errors.append(field.required(where, "one of fieldRef and resourceFieldRef is required"))
        errors += _check_mode(item, "mode", where)
    return errors


def _check_host_path(source: JSONObject, path: Path) -> list[FieldError]:
    value = source.get("path") or ""
    if not value:
        return [field.required(path.child("path"), "")]
    errors: list[FieldError] = []
    if ".." in value.split("/"):
        errors.append(field.invalid(path.child("path"), value, "must not contain '..'"))
    return errors + checks.one_of(source.get("type"), _HOST_PATH_TYPES, path.child("type"), required=False)


def _check_empty_dir(source: JSONObject, path: Path) -> list[FieldError]:
    limit = checks.quantity(source["sizeLimit"]) if source.get("sizeLimit") is not None else None
    if limit is not None and limit.milli_value() < 0:
        return [field.forbidden(path.child("sizeLimit"), "SizeLimit field must be a valid resource quantity")]
    return []


def _check_nfs(source: JSONObject, path: Path) -> list[FieldError]:
    value = source.get("path") or "/"
    return [] if value.startswith("/") else [field.invalid(path.child("path"), value, "must be an absolute path")]


def _check_projected(source: JSONObject, path: Path) -> list[FieldError]:
    errors = _check_mode(source, "defaultMode", path)
    taken: set[str] = set()
    for entry, where in checks.items(source, "sources", path):
        found = [name for name, value in entry.items() if isinstance(value, dict)]
        errors += [field.forbidden(where.child(name), "may not specify more than 1 volume type") for name in found[1:]]
        for name in found[:1]:
            errors += _check_projection(name, entry[name], where.child(name))
            # Upstream does not count a token's file.
            for file in () if name == "serviceAccountToken" else _files_of(entry[name]):
                if file in taken:
                    errors.append(field.invalid(path, entry[name].get("name") or file, "conflicting duplicate paths"))
                taken.add(file)
    return errors


def _files_of(source: JSONObject) -> list[str]:
    return [
        entry[key]
        for entry in (source, *(source.get("items") or ()))
        for key in _FILE_FIELDS
        if entry and entry.get(key)
    ]


def _check_projection(kind: str, source: JSONObject, path: Path) -> list[FieldError]:
    if kind in ("secret", "configMap"):
        return checks.present(source, ["name"], path) + _check_keyed(source, path)
    if kind == "downwardAPI":
        return _check_downward(source, path)
    errors = [error for key in _FILE_FIELDS if source.get(key) for error in _check_file(source[key], path.child(key))]
    if kind == "clusterTrustBundle":
        return errors + trust.check_bundle_projection(source, path)
    if kind == "podCertificate":
        return errors + trust.check_certificate_projection(source, path)
    errors += checks.present(source, ["path"], path)
    seconds = source.get("expirationSeconds") or 0
    if not 600 <= seconds <= 1 << 32:
        bound = "less than 10 minutes" if seconds < 600 else "larger than 2^32 seconds"
        errors.append(field.invalid(path.child("expirationSeconds"), seconds, f"may not specify a duration {bound}"))
    return errors


def _check_ephemeral(source: JSONObject, path: Path) -> list[FieldError]:
    template = source.get("volumeClaimTemplate")
    return check_claim_spec(template.get("spec") or {}, path.child("volumeClaimTemplate", "spec")) if template else []


_SPECIAL: dict[str, Callable[[JSONObject, Path], list[FieldError]]] = {
    "configMap": _check_keyed,
    "downwardAPI": _check_downward,
    "emptyDir": _check_empty_dir,
    "ephemeral": _check_ephemeral,
    "hostPath": _check_host_path,
    "nfs": _check_nfs,
    "projected": _check_projected,
    "secret": _check_keyed,
}
