"""Answers discovery as the source would, which decides a chart's capabilities and which kinds are known."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._tools.plan.rehearsal import Rehearsal

_VERBS = ("create", "delete", "get", "list", "patch", "update", "watch")


def served(copy: Rehearsal) -> list[ResourceType]:
    """Return the source's resources, with what the change has done to CustomResourceDefinitions so far."""
    now = _defined(copy.objects(CUSTOMRESOURCEDEFINITIONS))
    removed = set(_defined(copy.snapshot.of(CUSTOMRESOURCEDEFINITIONS))).difference(now)
    return [resource for resource in dict.fromkeys([*copy.snapshot.served, *now]) if resource not in removed]


def _defined(definitions: list[JSONObject]) -> list[ResourceType]:
    return [
        ResourceType(
            spec["group"], version["name"], spec["names"]["plural"], spec["names"]["kind"], spec["scope"] != "Cluster"
        )
        for spec in (definition["spec"] for definition in definitions)
        for version in spec["versions"]
        if version.get("served")
    ]


def discovery_document(resources: list[ResourceType], api_version: str) -> JSONObject | None:
    """Return the resource list of an API version, None if it is not served, and the list of groups for ""."""
    if not api_version:
        groups: dict[str, list[JSONObject]] = {}
        for group, version in dict.fromkeys((one.group, one.version) for one in resources if one.group):
            groups.setdefault(group, []).append({"groupVersion": f"{group}/{version}", "version": version})
        listed = [{"name": name, "versions": found, "preferredVersion": found[0]} for name, found in groups.items()]
        return {"kind": "APIGroupList", "apiVersion": "v1", "groups": listed}
    rows = [
        {"name": one.plural, "namespaced": one.namespaced, "kind": one.kind, "verbs": _VERBS}
        for one in resources
        if one.api_version == api_version
    ]
    document = {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": api_version, "resources": rows}
    return document if rows else None
