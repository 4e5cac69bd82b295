"""Required-field validation from the published schema, for kinds without their own validation.

As upstream, the status is not checked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from sextant.api import schemas
from sextant.apimachinery import field
from sextant.apimachinery.field import Path

if TYPE_CHECKING:
    from sextant.apimachinery.field import FieldError

_SKIPPED = frozenset({"metadata", "status"})
# Required by the schema because Go always writes them, and empty as often as not: nodes without drivers, the core
# group.
_MAY_BE_EMPTY = {
    "io.k8s.api.storage.v1.CSINodeSpec": frozenset({"drivers"}),
    "io.k8s.apimachinery.pkg.apis.meta.v1.GroupResource": frozenset({"group"}),
}


def missing_fields(definition: str, obj: dict[str, Any]) -> list[FieldError]:
    node = schemas.published(definition)
    wanted = [name for name in node.get("required", ()) if name not in _SKIPPED and is_missing(obj.get(name))]
    errors = [field.required(Path(name), "") for name in wanted]
    for name, value in obj.items():
        if name not in _SKIPPED and name in node.get("properties", {}):
            errors += _walk(node["properties"][name], value, Path(name))
    return errors


def is_missing(value: Any) -> bool:
    """Whether a required value is missing. As in Go, an empty string or list counts as missing."""
    return value is None or value == ""


def _walk(node: dict[str, Any], value: Any, path: Path) -> list[FieldError]:
    may_be_empty: frozenset[str] = frozenset()
    if "$ref" in node:
        name = schemas.name_of(node["$ref"])
        node, may_be_empty = schemas.published(name), _MAY_BE_EMPTY.get(name, may_be_empty)
    if node.get("x-kubernetes-preserve-unknown-fields"):
        return []
    if isinstance(value, list):
        item = node.get("items") or {}
        return [error for i, entry in enumerate(value) for error in _walk(item, entry, path.index(i))]
    if not isinstance(value, dict):
        return []
    extra = node.get("additionalProperties")
    if isinstance(extra, dict):
        return [error for key, entry in value.items() for error in _walk(extra, entry, path.key(key))]
    known = node.get("properties", {})
    wanted = [name for name in node.get("required", ()) if name not in may_be_empty]
    errors = [field.required(path.child(name), "") for name in wanted if is_missing(value.get(name))]
    for name, entry in value.items():
        if name in known:
            errors += _walk(known[name], entry, path.child(name))
    return errors
