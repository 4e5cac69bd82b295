"""OpenAPI schema definitions: those of built-in kinds come from packaged data, those of custom kinds from CRDs."""

from collections.abc import Callable, Iterable
from typing import Any

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import schemas
from sextant._shared.kube.kinds.kinds import Resource, catalog
from sextant._systems.kubernetes.apiserver.openapi.operations import META, DescribedResource

# The structural schema of a custom resource's version, None for built-in kinds.
type CustomSchema = Callable[[Resource], JSONObject | None]
_SCALE = "io.k8s.api.autoscaling.v1.Scale"
_GVK = "x-kubernetes-group-version-kind"
_METADATA_TEXT = (
    "Standard object's metadata. More info: "
    "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata"
)
"""Of a custom resource's ``metadata``. Built-in kinds word it differently."""
# What OpenAPI v2 cannot say.
_NOT_IN_V2 = frozenset({"oneOf", "anyOf", "allOf", "not", "nullable", "x-kubernetes-validations"})


def describe(resource: Resource, custom: JSONObject | None) -> DescribedResource:
    """Pair a resource with the names of its OpenAPI definitions.

    ``custom`` is the schema from its CRD, or None for a built-in resource.
    """
    checkpoint()
    if custom is None:
        names = {entry.name: entry.schema for entry in resource.subresources if entry.schema}
        return DescribedResource(
            resource, resource.schema, f"{resource.schema}List", strategic=True, subresource_schemas=names
        )
    name = custom_name(resource)
    subresources = {entry.name: _SCALE if entry.kind == "Scale" else name for entry in resource.subresources}
    return DescribedResource(resource, name, f"{name}List", strategic=False, subresource_schemas=subresources)


def custom_name(resource: Resource) -> str:
    """Return a custom resource's definition name, with the group reversed: ``com.example.v1.Widget``."""
    return ".".join((*reversed(resource.group.split(".")), resource.version, resource.kind))


def definitions_v3(described: Iterable[DescribedResource], custom_schema: CustomSchema) -> dict[str, Any]:
    """Return, by name, all OpenAPI v3 schema definitions that the operations of the ``described`` resources use.

    ``custom_schema`` returns a resource's schema from its CRD, or None for a built-in resource.
    """
    described = list(described)
    found = schemas.openapi_v3_definitions(_built_in_roots(described))
    for entry in described:
        custom = custom_schema(entry.resource)
        if custom is not None:
            found |= _custom_definitions(entry, custom, "#/components/schemas/", wrap=True)
    return _with_kinds(found, described)


def definitions_v2(described: Iterable[DescribedResource], custom_schema: CustomSchema) -> dict[str, Any]:
    described = list(described)
    found = schemas.openapi_v2_definitions(_built_in_roots(described))
    for entry in described:
        custom = custom_schema(entry.resource)
        if custom is not None:
            found |= _custom_definitions(entry, _for_v2(custom), "#/definitions/", wrap=False)
            if custom.get("x-kubernetes-preserve-unknown-fields"):
                # Named properties, be it apiVersion alone, would forbid all others.
                found[entry.schema] = {"type": "object"}
    return _with_kinds(found, described)


def _built_in_roots(described: Iterable[DescribedResource]) -> set[str]:
    """Return the built-in definitions that the resources' operations and metadata refer to."""
    names = {name for entry in described for name in entry.definitions()}
    return names.intersection(schemas.names()) | {f"{META}.ObjectMeta", f"{META}.ListMeta"}


def _with_kinds(found: dict[str, Any], described: Iterable[DescribedResource]) -> dict[str, Any]:
    """Add x-kubernetes-group-version-kind to the definitions, by which clients look them up."""
    kinds: dict[str, list[JSONObject]] = {}
    for entry in described:
        resource = entry.resource
        for name, kind in ((entry.schema, resource.kind), (entry.list_schema, resource.list_kind)):
            mark = _kind(resource.group, resource.version, kind)
            if name in found and mark not in (marks := found[name].get(_GVK, [])):  # two versions may share one
                found[name] = found[name] | {_GVK: [*marks, mark]}
        for subresource in resource.subresources:
            name = entry.subresource_schemas.get(subresource.name, "")
            kinds.setdefault(name, [_kind(subresource.group, subresource.version, subresource.kind)])
    for name, marks in kinds.items():
        if name in found and _GVK not in found[name]:
            found[name] = found[name] | {_GVK: marks}
    return found


def _kind(group: str, version: str, kind: str) -> JSONObject:
    return {"group": group, "version": version, "kind": kind}


def _custom_definitions(described: DescribedResource, custom: JSONObject, prefix: str, *, wrap: bool) -> dict[str, Any]:
    checkpoint()
    pod = catalog().by_gvk("", "v1", "Pod")
    texts = schemas.descriptions(pod.schema) if pod else {}
    standing = {key: {"type": "string", "description": texts.get(key, "")} for key in ("apiVersion", "kind")}
    item = dict(custom) | {"type": "object"}
    properties = dict(custom.get("properties") or {})
    metadata = _reference(f"{prefix}{META}.ObjectMeta", _METADATA_TEXT, wrap=wrap)
    item["properties"] = properties | standing | {"metadata": metadata}
    resource = described.resource
    listing: JSONObject = {
        "description": f"{resource.list_kind} is a list of {resource.kind}",
        "type": "object",
        "required": ["items"],
        "properties": standing
        | {
            "items": {
                "type": "array",
                "description": f"List of {resource.plural}.",
                "items": _reference(f"{prefix}{described.schema}", "", wrap=wrap),
            },
            "metadata": _reference(f"{prefix}{META}.ListMeta", "Standard list metadata.", wrap=wrap),
        },
    }
    return {described.schema: item, described.list_schema: listing}


def _reference(target: str, description: str, *, wrap: bool) -> JSONObject:
    reference: JSONObject = {"allOf": [{"$ref": target}]} if wrap else {"$ref": target}
    return reference | ({"description": description} if description else {})


def _for_v2(node: JSONObject) -> JSONObject:
    """Convert a CRD's structural schema to OpenAPI v2.

    Nullable nodes and those that preserve unknown fields lose their type or properties. Otherwise kubectl, which
    validates with this schema, would reject nulls and unknown fields there.
    """
    checkpoint()
    found = {key: value for key, value in node.items() if key not in _NOT_IN_V2}
    is_open = bool(node.get("x-kubernetes-preserve-unknown-fields"))
    if node.get("nullable") or is_open:
        found.pop("items", None)
        found.pop("properties", None)
    if node.get("nullable") or (is_open and found.get("type") == "object"):
        found.pop("type", None)
    properties, values = found.get("properties") or {}, found.get("additionalProperties")
    if isinstance(found.get("items"), dict):
        found["items"] = _for_v2(found["items"])
    elif found.get("type") == "array":
        del found["type"]
    if isinstance(values, dict):
        found["additionalProperties"] = _for_v2(values)
    if properties:
        found["properties"] = {name: _for_v2(value) for name, value in properties.items()}
    if "required" in found:
        found["required"] = [name for name in found["required"] if not (properties.get(name) or {}).get("nullable")]
    return {key: value for key, value in found.items() if key != "required" or value}
