"""What an operator takes from a CustomResourceDefinition as the cluster has it. No I/O."""

from copy import deepcopy

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType


def served_resource(definition: JSONObject) -> ResourceType | None:
    """Return the resource in a served version: the stored one if possible, which needs no conversion."""
    spec = definition["spec"]
    version = max(spec["versions"], key=lambda one: (one["served"], one["storage"]))
    if not version["served"]:
        return None
    names = spec["names"]
    return ResourceType(spec["group"], version["name"], names["plural"], names["kind"], spec["scope"] == "Namespaced")


def with_fields_of(definition: JSONObject, other: JSONObject) -> JSONObject:
    """Return ``definition`` with the fields that only ``other`` has in the same versions, optional and not defaulted.

    An API server prunes a field that the schema lacks from each object, at that object's next write.
    """
    definition = deepcopy(definition)
    other_versions = {version["name"]: version for version in other["spec"]["versions"]}
    for version in definition["spec"]["versions"]:
        if other_version := other_versions.get(version["name"]):
            schema = version["schema"]
            schema["openAPIV3Schema"] = _merged(schema["openAPIV3Schema"], other_version["schema"]["openAPIV3Schema"])
    return definition


def _merged(own: JSONObject, other: JSONObject) -> JSONObject:
    """Return the schema ``own`` with the properties, at any depth, that only ``other`` has."""
    merged = dict(own)
    for keyword in ("items", "additionalProperties"):
        if isinstance(own.get(keyword), dict) and isinstance(other.get(keyword), dict):
            merged[keyword] = _merged(own[keyword], other[keyword])
    if _is_record(own) and other.get("properties"):
        properties = merged["properties"] = dict(own.get("properties", {}))
        for name, field in other["properties"].items():
            if name in properties:
                properties[name] = _merged(properties[name], field)
            else:
                properties[name] = {keyword: value for keyword, value in field.items() if keyword != "default"}
    return merged


def _is_record(schema: JSONObject) -> bool:
    """Whether a schema is of an object with named fields. kube-apiserver leaves out ``properties`` if it is empty."""
    takes_any_field = "additionalProperties" in schema or schema.get("x-kubernetes-preserve-unknown-fields")
    return "properties" in schema or (schema.get("type") == "object" and not takes_any_field)
