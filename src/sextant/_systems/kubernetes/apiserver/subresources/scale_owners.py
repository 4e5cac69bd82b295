"""Carries the owners of the replica count between an object's managedFields and those of its Scale.

Upstream counterpart: apimachinery's managedfields.ScaleHandler.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import fieldset, meta
from sextant._shared.kube.apimachinery.managedfields import (
    UPDATE,
    ManagerKey,
    Managers,
    decode_managers,
    encode_managers,
)

_VERSION = "autoscaling/v1"
_REPLICAS = ("f:spec", "f:replicas")


def copy_to_scale(parent: JSONObject, scale: JSONObject, path: tuple[str, ...]) -> None:
    """Make the owners of the parent's field at ``path`` the owners of the Scale's replica count."""
    replicas = fieldset.from_paths(_REPLICAS)
    owners = {
        _in_version(key, _VERSION): owned._replace(fields=replicas, api_version=_VERSION)
        for key, owned in _managers(parent).items()
        if fieldset.has(owned.fields, _elements(path))
    }
    _set_managers(scale, owners)


def copy_to_parent(scale: JSONObject, parent: JSONObject, path: tuple[str, ...]) -> None:
    """Make the owners of the Scale's replica count the only owners of the parent's field at ``path``."""
    replicas, version = fieldset.from_paths(_elements(path)), parent["apiVersion"]
    remaining = _managers(scale)
    owners = {key: owned for key, owned in remaining.items() if fieldset.has(owned.fields, _REPLICAS)}
    managers: Managers = {}
    for key, owned in _managers(parent).items():
        # As upstream, an applier keeps the count for as long as it owns anything of the Scale.
        if key in remaining or (key.subresource != "scale" and _in_version(key, _VERSION) in owners):
            managers[key] = owned
        elif rest := fieldset.difference(owned.fields, replicas):
            managers[key] = owned._replace(fields=rest)
    for key, owned in owners.items():
        if key.subresource == "scale":
            managers[_in_version(key, version)] = owned._replace(fields=replicas, api_version=version)
    _set_managers(parent, managers)


def _elements(path: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(f"f:{name}" for name in path)


def _in_version(key: ManagerKey, version: str) -> ManagerKey:
    return key._replace(api_version=version) if key.operation == UPDATE else key


def _managers(obj: JSONObject) -> Managers:
    try:
        return decode_managers(meta.metadata(obj).get("managedFields"))
    except fieldset.FieldSetError:  # as in any other update, malformed entries are dropped
        return {}


def _set_managers(obj: JSONObject, managers: Managers) -> None:
    if managers:
        obj["metadata"]["managedFields"] = encode_managers(managers)
    else:
        obj["metadata"].pop("managedFields", None)
