"""The rules that a custom resource's schema must follow to be structural."""

from collections.abc import Iterator
from typing import Any

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.meta import is_nested_deeper
from sextant._shared.kube.apimachinery.schema.formats import compile_pattern
from sextant._shared.kube.apimachinery.schema.regex import PatternError

_ROOT, _ITEM, _FIELD = "root", "item", "field"
_MISSING_TYPE = {
    _ROOT: "must not be empty at the root",
    _ITEM: "must not be empty for specified array items",
    _FIELD: "must not be empty for specified object fields",
}
_JUNCTORS = ("allOf", "anyOf", "oneOf")
_INT_OR_STRING = [{"type": "integer"}, {"type": "string"}]
# Deeper schemas are refused before they are walked.
_DEEPEST = 128
_EMPTY_IN_JUNCTOR = ("type", "title", "description", "x-kubernetes-list-map-keys", "x-kubernetes-validations")
_FALSE_IN_JUNCTOR = (
    "nullable",
    "x-kubernetes-preserve-unknown-fields",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
)
_UNDEFINED_IN_JUNCTOR = ("default", "additionalProperties", "x-kubernetes-list-type", "x-kubernetes-map-type")
_UNSUPPORTED = ("$ref", "$schema", "id", "additionalItems", "patternProperties", "definitions", "dependencies")
_SCALARS = ("string", "integer", "number", "boolean")
_TYPES = tuple(sorted((*_SCALARS, "array", "object")))
_PLAIN_KEYWORDS = frozenset(
    {"type", "description", "format", "enum", "nullable", "minimum", "maximum", "minLength", "maxLength"}
)


def is_plain(node: Any) -> bool:
    """Whether a schema node is a scalar without validations, defaults or CEL rules.

    Most are, and traversals skip them.
    """
    return isinstance(node, dict) and node.get("type") in _SCALARS and _PLAIN_KEYWORDS.issuperset(node)


def nodes(schema: Any) -> Iterator[JSONObject]:
    """Yield an OpenAPI schema and all schemas nested in it."""
    queue = [schema]
    while queue:
        node = queue.pop()
        if not isinstance(node, dict):
            continue
        yield node
        if is_plain(node):
            continue
        queue.extend((_schema(node.get("properties")) or {}).values())
        queue.extend(node.get(key) for key in ("items", "additionalProperties", "not"))
        for key in ("allOf", "anyOf", "oneOf"):
            if isinstance(branches := node.get(key), list):
                queue.extend(branches)


def has_cel(openapi: Any) -> bool:
    """Whether any node carries ``x-kubernetes-validations``."""
    queue = [openapi]
    while queue:
        node = queue.pop()
        if isinstance(node, dict):
            if node.get("x-kubernetes-validations") and isinstance(node["x-kubernetes-validations"], list):
                return True
            queue.extend(node.values())
        elif isinstance(node, list):
            queue.extend(node)
    return False


def check_structural(openapi: JSONObject, path: Path | None = None) -> list[FieldError]:
    """Check that a CRD schema is structural; return the violations, sorted by message as upstream does.

    ``path`` is the schema's location in the CRD.
    """
    start = path or Path("openAPIV3Schema")
    if is_nested_deeper(openapi, 3 * _DEEPEST - 1):
        return [field.invalid(start, "", f"must not be nested more than {_DEEPEST} levels deep")]
    errors = [*_check(openapi, _ROOT, start), *_check_completeness(openapi, openapi, start)]
    return sorted(errors, key=str)


def _schema(node: Any) -> JSONObject | None:
    return node if isinstance(node, dict) else None


def _children(node: JSONObject, path: Path, *, plain_too: bool = False) -> Iterator[tuple[JSONObject, str, Path]]:
    checkpoint()
    items, additional = _schema(node.get("items")), _schema(node.get("additionalProperties"))
    if items is not None:
        yield items, _ITEM, path.child("items")
    for key, child in (_schema(node.get("properties")) or {}).items():
        if isinstance(child, dict) and (plain_too or not is_plain(child)):
            yield child, _FIELD, path.child("properties").key(key)
    if additional is not None:
        yield additional, _FIELD, path.child("additionalProperties")


def _check(node: JSONObject, level: str, path: Path) -> Iterator[FieldError]:
    yield from _check_keywords(node, path)
    if node.get("type") == "array" and _schema(node.get("items")) is None:
        yield field.required(path.child("items"), "must be specified")
    if level == _ROOT and node.get("additionalProperties") is not None:
        yield field.forbidden(path.child("additionalProperties"), "must not be used at the root")
    if node.get("properties") and node.get("additionalProperties") not in (None, True) and level != _ROOT:
        text = "additionalProperties and properties are mutual exclusive"
        yield field.forbidden(path.child("additionalProperties"), text)
    if level == _ROOT and node.get("nullable"):
        yield field.forbidden(path.child("nullable"), "nullable cannot be true at the root")
    for child, child_level, place in _children(node, path):
        yield from _check(child, child_level, place)
    yield from _check_extensions(node, path)
    yield from _check_type(node, level, path)
    yield from _check_values(node, path, top=True)
    if level == _ROOT or node.get("x-kubernetes-embedded-resource"):
        yield from _check_resource(node, level, path)


def _check_keywords(node: JSONObject, path: Path) -> Iterator[FieldError]:
    """Reject the keywords of JSON Schema that Kubernetes does not support, inside and outside of junctors."""
    for name in _UNSUPPORTED:
        if node.get(name) is not None:
            yield field.forbidden(path.child(name), f"{name} is not supported")
    if node.get("items") and isinstance(node["items"], list):
        yield field.forbidden(path.child("items"), "items must be a schema object and not an array")
    if node.get("uniqueItems"):
        text = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
        yield field.forbidden(path.child("uniqueItems"), text)
    if node.get("x-kubernetes-preserve-unknown-fields") is False:
        yield field.invalid(path.child("x-kubernetes-preserve-unknown-fields"), False, "must be true or undefined")


def _check_extensions(node: JSONObject, path: Path) -> Iterator[FieldError]:
    if node.get("x-kubernetes-int-or-string"):
        for name in ("x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource"):
            if node.get(name):
                yield field.invalid(path.child(name), True, "must be false if x-kubernetes-int-or-string is true")
    yield from _check_list(node, path)
    map_type = node.get("x-kubernetes-map-type")
    if map_type is not None and node.get("type") != "object":
        text = "must be object if x-kubernetes-map-type is specified"
        yield field.invalid(path.child("type"), node.get("type", ""), text)
    if map_type is not None and map_type not in {"granular", "atomic"}:
        yield field.not_supported(path.child("x-kubernetes-map-type"), map_type, ["atomic", "granular"])


def _check_list(node: JSONObject, path: Path) -> Iterator[FieldError]:
    list_type, keys = node.get("x-kubernetes-list-type"), node.get("x-kubernetes-list-map-keys") or []
    if list_type is None and not keys:
        return
    if list_type is not None and node.get("type") != "array":
        text = "must be array if x-kubernetes-list-type is specified"
        yield field.invalid(path.child("type"), node.get("type", ""), text)
    if list_type is not None and list_type not in {"atomic", "set", "map"}:
        yield field.not_supported(path.child("x-kubernetes-list-type"), list_type, ["atomic", "map", "set"])
    if list_type in ("set", "map") and (_schema(node.get("items")) or {}).get("nullable"):
        text = f"cannot be nullable when x-kubernetes-list-type is {list_type}"
        yield field.forbidden(path.child("items", "nullable"), text)
    place = path.child("x-kubernetes-list-map-keys")
    if keys and list_type != "map":
        yield field.required(
            path.child("x-kubernetes-list-type"), "must be map if x-kubernetes-list-map-keys is non-empty"
        )
    if list_type == "map":
        if not keys:
            yield field.required(place, "must not be empty if x-kubernetes-list-type is map")
        if (items := _schema(node.get("items"))) is not None:
            yield from _check_keys(items, keys, path)
    elif list_type == "set":
        yield from _check_set_items(_schema(node.get("items")) or {}, path.child("items"))


def _check_set_items(items: JSONObject, path: Path) -> Iterator[FieldError]:
    """Check that the items of a set are atomic. Lists are by default, and objects are not."""
    for kind, name, default in (("array", "list", "atomic"), ("object", "map", None)):
        if items.get("type") == kind and (found := items.get(f"x-kubernetes-{name}-type", default)) != "atomic":
            text = "must be atomic as item of a list with x-kubernetes-list-type=set"
            yield field.invalid(path.child(f"x-kubernetes-{name}-type"), found, text)


def _check_keys(items: JSONObject, keys: list[Any], path: Path) -> Iterator[FieldError]:
    """Check the ``keys`` of the list of type map at ``path`` against the schema of its ``items``."""
    properties, required = _schema(items.get("properties")) or {}, items.get("required") or []
    if items.get("type") != "object":
        text = "must be object if parent array's x-kubernetes-list-type is map"
        yield field.invalid(path.child("items", "type"), items.get("type", ""), text)
        return
    if len(set(keys)) < len(keys):
        yield field.invalid(path.child("x-kubernetes-list-map-keys"), keys, "must not contain duplicate entries")
    for key in keys:
        child, place = properties.get(key), path.child("items", "properties").key(key)
        if not isinstance(child, dict):
            text = "entries must all be names of item properties"
            yield field.invalid(path.child("x-kubernetes-list-map-keys"), keys, text)
            continue
        if child.get("type") in ("array", "object"):
            text = "must be a scalar type if parent array's x-kubernetes-list-type is map"
            yield field.invalid(place.child("type"), child["type"], text)
        if child.get("nullable"):
            text = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable"
            yield field.forbidden(place.child("nullable"), text)
        if key not in required and child.get("default") is None:
            text = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property"
            yield field.required(place.child("default"), text)


def _check_type(node: JSONObject, level: str, path: Path) -> Iterator[FieldError]:
    kind, place = node.get("type") or "", path.child("type")
    if node.get("x-kubernetes-embedded-resource") and kind != "object":
        text = "must be object if x-kubernetes-embedded-resource is true"
        yield field.invalid(place, kind, text) if kind else field.required(place, text)
    elif (
        not kind and not node.get("x-kubernetes-int-or-string") and not node.get("x-kubernetes-preserve-unknown-fields")
    ):
        yield field.required(place, _MISSING_TYPE[level])
    if level == _ROOT and kind and kind != "object":
        yield field.invalid(place, kind, "must be object at the root")
    if kind and kind not in _TYPES:
        yield field.not_supported(place, kind, _TYPES)


def _check_resource(node: JSONObject, level: str, path: Path) -> Iterator[FieldError]:
    properties = _schema(node.get("properties")) or {}
    place = path.child("properties")
    for key, expected in (("kind", "string"), ("apiVersion", "string"), ("metadata", "object")):
        child = _schema(properties.get(key))
        if child is not None and child.get("type") != expected:
            yield field.invalid(place.key(key).child("type"), child.get("type", ""), f"must be {expected}")
        if level == _ROOT and any(inner.get("default") is not None for inner in nodes(child)):
            yield field.forbidden(place.key(key).child("default"), f"must not be set in top-level {key}")
    metadata = _schema(properties.get("metadata"))
    if metadata is not None and level == _ROOT and _says_too_much(metadata):
        text = "must not specify anything other than name and generateName, but metadata is implicitly specified"
        yield field.forbidden(place.key("metadata"), text)
    if not node.get("x-kubernetes-embedded-resource"):
        return
    if node.get("additionalProperties") is not None:
        text = "must not be used if x-kubernetes-embedded-resource is set"
        yield field.forbidden(path.child("additionalProperties"), text)
    if not properties and not node.get("x-kubernetes-preserve-unknown-fields"):
        text = (
            "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields"
        )
        yield field.required(place, text)


def _says_too_much(metadata: JSONObject) -> bool:
    names = set(_schema(metadata.get("properties")) or {})
    ignored = {"type", "properties", "default", "example", "externalDocs", "$schema"}
    return bool(set(metadata) - ignored) or not names <= {"name", "generateName"}


def _check_values(node: JSONObject, path: Path, *, top: bool) -> Iterator[FieldError]:
    """Check a schema node's ``pattern`` and the contents of its allOf, anyOf, oneOf and not.

    ``top`` is set for a node outside those keywords; only there may the two types of int-or-string be listed.
    """
    pattern = node.get("pattern")
    if isinstance(pattern, str):
        try:
            compile_pattern(pattern)
        except PatternError as error:
            text = f"must be a valid regular expression, but isn't: {error}"
            yield field.invalid(path.child("pattern"), pattern, text)
    for junctor in _JUNCTORS:
        for position, part in enumerate(node.get(junctor) or []):
            if not isinstance(part, dict) or (top and _is_int_or_string(node, junctor, position)):
                continue
            yield from _check_nested(part, path.child(junctor).index(position))
    refused = _schema(node.get("not"))
    if refused is not None:
        yield from _check_nested(refused, path.child("not"))


def _is_int_or_string(node: JSONObject, junctor: str, position: int) -> bool:
    """Whether branch ``position`` of the keyword ``junctor`` (anyOf or allOf) says "integer or string".

    A node may have such a branch, although types are otherwise forbidden there.
    """
    if junctor == "anyOf":
        return bool(node["anyOf"] == _INT_OR_STRING)
    return junctor == "allOf" and position == 0 and bool(node["allOf"][0].get("anyOf") == _INT_OR_STRING)


def _check_nested(node: JSONObject, path: Path) -> Iterator[FieldError]:
    yield from _check_keywords(node, path)
    yield from _check_values(node, path, top=False)
    for child, _, place in _children(node, path, plain_too=True):
        yield from _check_nested(child, place)
    for name in _EMPTY_IN_JUNCTOR:
        if node.get(name):
            yield field.forbidden(path.child(name), "must be empty to be structural")
    for name in _FALSE_IN_JUNCTOR:
        if node.get(name):
            yield field.forbidden(path.child(name), "must be false to be structural")
    for name in _UNDEFINED_IN_JUNCTOR:
        if node.get(name) is not None:
            yield field.forbidden(path.child(name), "must be undefined to be structural")
    if "metadata" in (node.get("properties") or {}):
        yield field.forbidden(path.child("properties").key("metadata"), "must not be specified in a nested context")


def _check_completeness(node: JSONObject, outside: JSONObject | None, path: Path) -> Iterator[FieldError]:
    """Check that every field or item specified inside allOf, anyOf, oneOf or not is also specified outside them.

    ``node`` is the schema with those keywords, and ``outside`` the schema that must specify the fields.
    """
    for junctor in _JUNCTORS:
        for position, part in enumerate(node.get(junctor) or []):
            if isinstance(part, dict):
                yield from _check_mentioned(part, outside, path.child(junctor).index(position), path)
    refused = _schema(node.get("not"))
    if refused is not None:
        yield from _check_mentioned(refused, outside, path.child("not"), path)
    for child, _, place in _children(node, path):
        yield from _check_completeness(child, child, place)


def _check_mentioned(node: JSONObject, outside: JSONObject | None, path: Path, real: Path) -> Iterator[FieldError]:
    known = outside or {}
    for key, child in (_schema(node.get("properties")) or {}).items():
        place = real.child("properties").key(key)
        found = _schema((_schema(known.get("properties")) or {}).get(key)) or _schema(known.get("additionalProperties"))
        if found is None:
            text = f"because it is defined in {path.child('properties').key(key)}"
            yield field.required(place, text)
        elif isinstance(child, dict):
            yield from _check_mentioned(child, found, path.child("properties").key(key), place)
    items = _schema(node.get("items"))
    if items is not None:
        found = _schema(known.get("items"))
        if found is None:
            yield field.required(real.child("items"), f"because it is defined in {path.child('items')}")
        else:
            yield from _check_mentioned(items, found, path.child("items"), real.child("items"))
    yield from _check_completeness({key: node[key] for key in (*_JUNCTORS, "not") if key in node}, outside, path)
