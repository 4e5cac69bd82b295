"""The structural schemas of Kubernetes' own types, such as ``Toleration``, for the fields of a custom resource.

They follow what controller-gen writes for the same Go types.
"""

from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import schemas

_OBJECT_META: Final = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
_TEMPLATE_METADATA: Final = ("name", "generateName", "namespace", "labels", "annotations", "finalizers")
_NUMBER: Final = r"([0-9]+(\.[0-9]*)?|\.[0-9]+)"
_QUANTITY_PATTERN: Final = rf"^[+-]?{_NUMBER}([KMGTPE]i|[numkMGTPE]|[eE][+-]?{_NUMBER})?$"
_COPIED: Final = (
    "type",
    "format",
    "x-kubernetes-int-or-string",
    "x-kubernetes-map-type",
    "x-kubernetes-preserve-unknown-fields",
)


def builtin_schema(name: str) -> JSONObject:
    """Return the schema of the OpenAPI definition ``name``.

    Only the type and its own fields are described: all texts of a pod would be too much for ``kubectl apply``.
    """
    schema = _definition(name, ())
    texts = schemas.descriptions(name)
    for field, member in (("", schema), *schema.get("properties", {}).items()):
        if field in texts:
            member["description"] = texts[field]
    return schema


def _definition(name: str, outer: tuple[str, ...]) -> JSONObject:
    if name in outer:  # a structural schema cannot contain itself
        return {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    node = schemas.published(name)
    schema = _node(node, [], (*outer, name))
    fields = node.get("properties", {})
    if name == _OBJECT_META:
        fields = {field: fields[field] for field in _TEMPLATE_METADATA}
    if fields:
        enums = schemas.enums(name)
        schema["properties"] = {
            field: _node(member, enums.get(field, []), (*outer, name)) for field, member in fields.items()
        }
    if "required" in node:
        schema["required"] = list(node["required"])
    return schema


def _node(node: JSONObject, enum: list[str], outer: tuple[str, ...]) -> JSONObject:
    """Convert a schema apart from its properties. ``enum`` holds the values that its strings may have."""
    if "$ref" in node:
        return _definition(schemas.name_of(node["$ref"]), outer)
    if node.get("format") == "quantity":
        either = [{"type": "integer"}, {"type": "string"}]
        return {"anyOf": either, "pattern": _QUANTITY_PATTERN, "x-kubernetes-int-or-string": True}
    schema: JSONObject = {keyword: node[keyword] for keyword in _COPIED if keyword in node}
    if "items" in node:
        schema["items"] = _node(node["items"], enum, outer)
        schema |= _list_type(node, schema["items"])
    elif "additionalProperties" in node:
        schema["additionalProperties"] = _node(node["additionalProperties"], enum, outer)
    elif enum:
        schema["enum"] = list(dict.fromkeys(["", *enum]))  # to Kubernetes, an empty string is a field that is not set
    return schema


def _list_type(node: JSONObject, items: JSONObject) -> JSONObject:
    """Return how a list is merged. A map's keys must be required fields; otherwise the list is replaced as a whole."""
    kind, keys = node.get("x-kubernetes-list-type"), node.get("x-kubernetes-list-map-keys", [])
    if kind == "map" and set(keys) <= set(items.get("required", ())):
        return {"x-kubernetes-list-type": kind, "x-kubernetes-list-map-keys": list(keys)}
    return {"x-kubernetes-list-type": kind} if kind == "set" and items.get("type") != "object" else {}
