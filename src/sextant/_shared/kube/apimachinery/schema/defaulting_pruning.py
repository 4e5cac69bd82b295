"""Schema-based defaulting and pruning of documents.

A schema is compiled to functions that walk a document. Each returns None or the paths that it pruned, relative to its
own value, and its parent prepends its own segment. So no path is built in the common case that nothing is pruned.
"""

import copy
from collections.abc import Callable
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.schema.navigation import SchemaNode
from sextant._shared.kube.apimachinery.steps import count_step

type Pruner = Callable[[Any], "list[str] | None"]
type Defaulter = Callable[[Any], None]

_CONTAINERS = frozenset({dict, list})
_TYPE_FIELDS = ("apiVersion", "kind", "metadata")


def ignore(_value: Any) -> None:
    """The no-op defaulter or pruner, for schema nodes that need no change."""


def is_leaf(schema: SchemaNode) -> bool:
    """Whether the schema has no children: a scalar or an opaque value."""
    return not (schema.properties or schema.items is not None or schema.additional is not None)


def build_defaulter(schema: SchemaNode) -> Defaulter:
    if is_leaf(schema):
        return ignore
    defaults = {key: child.node["default"] for key, child in schema.properties.items() if child.has_default}
    properties, additional, items = schema.properties, schema.additional, schema.items
    refused = frozenset(key for key, child in properties.items() if not child.is_nullable)

    def default(value: Any) -> None:
        if type(value) is dict:
            if None in value.values():
                _drop_nulls(value, schema, refused)
            for key, fallback in defaults.items():
                if key not in value:
                    value[key] = copy.deepcopy(fallback) if type(fallback) in _CONTAINERS else fallback
            for key, item in value.items():
                count_step()
                if type(item) in _CONTAINERS and (child := properties.get(key, additional)) is not None:
                    child.defaulter(item)
        elif type(value) is list and items is not None:
            _default_items(value, items)

    return default


def _drop_nulls(value: JSONObject, schema: SchemaNode, refused: frozenset[str]) -> None:
    """Remove the nulls that ``schema`` does not allow from the object ``value``, so that defaults apply.

    ``refused`` names the non-nullable properties. A null map value is replaced by its default, if it has one.
    """
    additional = schema.additional
    for key in [key for key, item in value.items() if item is None]:
        if key in refused:
            del value[key]
        elif key not in schema.properties and additional is not None and not additional.is_nullable:
            if additional.has_default:
                value[key] = copy.deepcopy(additional.node["default"])
            else:
                del value[key]


def _default_items(value: list[Any], items: SchemaNode) -> None:
    for position, item in enumerate(value):
        count_step()
        if item is None and items.has_default and not items.is_nullable:
            value[position] = copy.deepcopy(items.node["default"])
        elif type(item) in _CONTAINERS:
            items.defaulter(item)


def build_pruner(schema: SchemaNode, *, remove: bool, root: bool) -> Pruner:
    """Build the function that prunes unknown fields, or only reports them unless ``remove`` is set.

    With ``root``, apiVersion, kind and metadata are kept.
    """
    if not root and is_leaf(schema) and schema.preserves_unknown:
        return ignore
    walk = _object_pruner(schema, remove=remove, root=root)
    items = schema.items
    keep = schema.preserves_unknown

    def prune(value: Any) -> list[str] | None:
        if type(value) is dict:
            return walk(value)
        if type(value) is list:
            return _prune_items(value, items, remove=remove, keep=keep)
        return None

    return prune


def _object_pruner(schema: SchemaNode, *, remove: bool, root: bool) -> Callable[[JSONObject], list[str] | None]:
    embedded = root or schema.is_embedded_resource
    spared = frozenset(key for key in _TYPE_FIELDS if embedded and key not in schema.properties)
    # Leaves need no visit; None marks them, so that one lookup tells known, leaf and unknown apart.
    children = {key: None if _is_scalar(child) else child for key, child in schema.properties.items()}
    children |= dict.fromkeys(spared)
    additional, keep = schema.additional, schema.preserves_unknown
    missing = object()

    def prune(value: JSONObject) -> list[str] | None:
        found: list[str] | None = None
        unknown: list[str] | None = None
        for key, item in value.items():
            count_step()
            child = children.get(key, missing)
            if child is missing:
                child = additional
                if child is None and not keep:
                    unknown = [key] if unknown is None else [*unknown, key]
            if child is not None and type(item) in _CONTAINERS:
                inner = _inner(child, item, remove=remove)
                if inner:
                    found = [*(found or ()), *(f".{key}{path}" for path in inner)]
        if unknown is not None:
            found = [*(found or ()), *(f".{key}" for key in unknown)]
            if remove:
                for key in unknown:
                    del value[key]
        return found

    return prune


def _inner(child: Any, item: Any, *, remove: bool) -> list[str] | None:
    found: list[str] | None = (child.inner_pruner if remove else child.inner_unknown_finder)(item)
    return found


def _is_scalar(schema: SchemaNode) -> bool:
    return schema.kind_of in {"string", "integer", "number", "boolean"} or schema.is_int_or_string


def _prune_items(value: list[Any], items: SchemaNode | None, *, remove: bool, keep: bool) -> list[str] | None:
    if items is None and keep:
        return None
    found: list[str] | None = None
    for position, item in enumerate(value):
        count_step()
        if type(item) in _CONTAINERS:
            inner = _prune_unknown(item, remove=remove) if items is None else _inner(items, item, remove=remove)
            if inner:
                found = [*(found or ()), *(f"[{position}]{path}" for path in inner)]
    return found


def _prune_unknown(value: Any, *, remove: bool) -> list[str] | None:
    """Prune all fields inside a list item that has no schema, and return their paths."""
    if type(value) is dict:
        found = [f".{key}" for key in value]
        if remove:
            value.clear()
        return found
    return _prune_items(value, None, remove=remove, keep=False)
