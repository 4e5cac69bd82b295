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


def with_live_fields(definition: JSONObject, live: JSONObject) -> JSONObject:
    """Return ``definition`` with the fields that only ``live`` has in the same versions, as optional ones.

    An API server prunes a field that leaves the schema from each object, at that object's next write.
    """
    definition = deepcopy(definition)
    live_versions = {version["name"]: version for version in live["spec"]["versions"]}
    for version in definition["spec"]["versions"]:
        if live_version := live_versions.get(version["name"]):
            schema = version["schema"]
            schema["openAPIV3Schema"] = _merged(schema["openAPIV3Schema"], live_version["schema"]["openAPIV3Schema"])
    return definition


def _merged(own: JSONObject, live: JSONObject) -> JSONObject:
    """Return the schema ``own`` with the properties, at any depth, that only ``live`` has."""
    merged = dict(own)
    for keyword in ("items", "additionalProperties"):
        if isinstance(own.get(keyword), dict) and isinstance(live.get(keyword), dict):
            merged[keyword] = _merged(own[keyword], live[keyword])
    if "properties" in own and "properties" in live:
        properties = merged["properties"] = dict(own["properties"])
        for name, field in live["properties"].items():
            if name in properties:
                properties[name] = _merged(properties[name], field)
            else:
                properties[name] = {keyword: value for keyword, value in field.items() if keyword != "default"}
    return merged
