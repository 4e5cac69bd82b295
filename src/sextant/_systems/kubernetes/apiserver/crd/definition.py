"""Accessors for the parts of a CustomResourceDefinition."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.schema.structural import nodes
from sextant._systems.kubernetes.apiserver.objects.deletion import CRD_CLEANUP

GROUP = "apiextensions.k8s.io"
PLURAL = "customresourcedefinitions"
FINALIZER = CRD_CLEANUP
ESTABLISHED = "Established"
NAMES_ACCEPTED = "NamesAccepted"
TERMINATING = "Terminating"


def spec(crd: JSONObject) -> JSONObject:
    return crd.get("spec") or {}


def group(crd: JSONObject) -> str:
    return str(spec(crd).get("group", ""))


def names(crd: JSONObject) -> JSONObject:
    return spec(crd).get("names") or {}


def plural(crd: JSONObject) -> str:
    return str(names(crd).get("plural", ""))


def versions(crd: JSONObject) -> list[JSONObject]:
    return [version for version in spec(crd).get("versions") or [] if isinstance(version, dict)]


def outline(crd: JSONObject) -> JSONObject:
    """Return a copy of a CRD without its schemas and managedFields. The schemas make up nearly all of its size."""
    plain = [{key: value for key, value in version.items() if key != "schema"} for version in versions(crd)]
    return {**crd, "spec": {**spec(crd), "versions": plain}, "metadata": {**crd["metadata"], "managedFields": []}}


def storage_version(crd: JSONObject) -> str:
    """Return the name of the CRD's storage version, or "" if none is marked."""
    return next((str(version.get("name")) for version in versions(crd) if version.get("storage")), "")


def schema_of(version: JSONObject) -> JSONObject:
    return (version.get("schema") or {}).get("openAPIV3Schema") or {}


def is_namespaced(crd: JSONObject) -> bool:
    return spec(crd).get("scope") == "Namespaced"


def is_terminating(crd: JSONObject) -> bool:
    return meta.deletion_timestamp(crd) is not None


def conditions(crd: JSONObject) -> list[JSONObject]:
    return list((crd.get("status") or {}).get("conditions") or [])


def has_condition(crd: JSONObject, type_: str) -> bool:
    return any(item.get("type") == type_ and item.get("status") == "True" for item in conditions(crd))


def with_condition(present: list[JSONObject], condition: JSONObject, now: str) -> list[JSONObject]:
    """Return a copy of the conditions with ``condition`` added or replaced.

    lastTransitionTime changes only if the status does.
    """
    updated = list(present)
    for position, item in enumerate(updated):
        if item.get("type") == condition["type"]:
            same = item.get("status") == condition["status"]
            updated[position] = condition | {"lastTransitionTime": item.get("lastTransitionTime", now) if same else now}
            return updated
    return [*updated, condition | {"lastTransitionTime": now}]


def has_defaults(schema: JSONObject) -> bool:
    return any(node.get("default") is not None for node in nodes(schema))
