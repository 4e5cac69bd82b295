"""The schemas of custom resources, in the structural form that a CustomResourceDefinition has."""

from collections.abc import Iterable
from typing import Any, NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject

PRESERVES = "x-kubernetes-preserve-unknown-fields"
_TYPES = ("object", "array", "string", "integer", "number", "boolean")
_MAX_DEPTH = 100
_KEYWORDS: dict[str, type | tuple[type, ...]] = {
    **dict.fromkeys(("description", "format", "pattern", "x-kubernetes-list-type"), str),
    **dict.fromkeys(("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"), int),
    **dict.fromkeys(("minimum", "maximum"), (int, float)),
    **dict.fromkeys(("nullable", "exclusiveMinimum", "exclusiveMaximum", PRESERVES), bool),
    **dict.fromkeys(("x-kubernetes-int-or-string", "x-kubernetes-embedded-resource"), bool),
    "enum": list,
    "default": object,
}
"""The keywords that are kept as they are, if their values have these types."""


class FoundSchema(NamedTuple):
    """A schema that the copy's API server does not have. ``origin`` is its file or address."""

    openapi: JSONObject
    origin: str


def defined_schema(definitions: Iterable[JSONObject], api_version: str, kind: str) -> JSONObject | None:
    """Return the schema that one of the CustomResourceDefinitions gives a kind. They may be malformed."""
    api_group, _, version = api_version.rpartition("/")
    for definition in definitions:
        match definition:
            case {"spec": {"group": group, "names": {"kind": defined}, "versions": list(versions)}}:
                if (group, defined) == (api_group, kind):
                    for one in versions:
                        match one:
                            case {"name": name, "schema": {"openAPIV3Schema": dict(schema)}} if name == version:
                                return schema
    return None


def structural(schema: Any, depth: int = 0, *, is_branch: bool = False) -> JSONObject:
    """Return a JSON Schema as a CRD would have it. What a CRD cannot express, such as ``$ref``, accepts any value.

    The catalogues for kubeconform are made from CRDs, and add ``additionalProperties: false`` to each object. A branch
    of ``allOf``, ``anyOf`` or ``oneOf`` only adds constraints, so it says nothing about unknown fields.
    """
    if not isinstance(schema, dict) or "$ref" in schema or depth > _MAX_DEPTH:
        return {} if is_branch else {PRESERVES: True}
    node = {key: value for key, value in schema.items() if isinstance(value, _KEYWORDS.get(key, ()))}
    node |= _type_of(schema) | _lists_of(schema)

    def below(inner: Any) -> JSONObject:
        return structural(inner, depth + 1, is_branch=is_branch)

    if isinstance(schema.get("properties"), dict):
        node["properties"] = {name: below(inner) for name, inner in schema["properties"].items()}
    if isinstance(schema.get("additionalProperties"), dict):
        node["additionalProperties"] = below(schema["additionalProperties"])
    if node.get("type") == "array" or "items" in schema:
        node["items"] = below(schema.get("items"))
    for junctor in ("allOf", "anyOf", "oneOf"):
        if _are_plain_branches(schema.get(junctor)):
            node[junctor] = [structural(branch, depth + 1, is_branch=True) for branch in schema[junctor]]
    has_shape = node.get("properties") or node.keys() & {"additionalProperties", "items", "x-kubernetes-int-or-string"}
    is_open = schema.get("additionalProperties") is True or (not has_shape and node.get("type", "object") == "object")
    return node | {PRESERVES: True} if is_open and not is_branch else node


def _type_of(schema: JSONObject) -> JSONObject:
    given = schema.get("type")
    types = given if isinstance(given, list) else [given]
    if schema.get("oneOf") == [{"type": "string"}, {"type": "integer"}]:
        return {"x-kubernetes-int-or-string": True}
    known = [one for one in types if one in _TYPES]
    return ({"type": known[0]} if len(known) == 1 else {}) | ({"nullable": True} if "null" in types else {})


def _lists_of(schema: JSONObject) -> JSONObject:
    """Return the keywords that hold lists, without malformed items."""
    lists = {key: value for key, value in schema.items() if isinstance(value, list)}
    found: JSONObject = {
        key: [name for name in lists[key] if isinstance(name, str)]
        for key in lists.keys() & {"required", "x-kubernetes-list-map-keys"}
    }
    rules = lists.get("x-kubernetes-validations", ())
    if usable := [rule for rule in rules if isinstance(rule, dict) and isinstance(rule.get("rule"), str)]:
        found["x-kubernetes-validations"] = usable
    return found


def _are_plain_branches(branches: Any) -> bool:
    """Whether the branches of a ``oneOf`` or the like lose no keyword in a structural schema.

    One that accepted more would make ``oneOf`` refuse more.
    """
    return isinstance(branches, list) and bool(branches) and not any(map(_has_lost_keyword, branches))


def _has_lost_keyword(branch: Any) -> bool:
    if not isinstance(branch, dict):
        return True
    kept = {*_KEYWORDS, "type", "required", "properties"}
    properties = branch.get("properties", {})
    return (
        bool(branch.keys() - kept)
        or not isinstance(properties, dict)
        or any(map(_has_lost_keyword, properties.values()))
    )


def child(schema: JSONObject, key: str) -> JSONObject:
    """Return the schema of an object's field. It is empty if the schema does not describe the field."""
    found = (schema.get("properties") or {}).get(key) or schema.get("additionalProperties")
    return found if isinstance(found, dict) else {}
