"""Extended resources that a DeviceClass provides, such as ``example.com/gpu: 2`` in a container's limits.

On a node whose device plug-in advertises the resource, it is counted as usual. On any other node, the scheduler makes a
ResourceClaim for the pod, and notes in the pod's status which of its requests is for which container.
"""

from collections.abc import Iterable, Mapping

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.device_claims import EXTENDED_CLAIM_ANNOTATION
from sextant._systems.kubernetes.scheduler.columns import Columns, Mask
from sextant._systems.kubernetes.scheduler.device_needs import Variant
from sextant._systems.kubernetes.scheduler.requests import amount

CLAIM_TITLE = "<extended-resources>"
"""The name of the claim among the pod's claims. No entry of ``spec.resourceClaims`` can have it."""
_IMPLICIT_PREFIX = "deviceclass.resource.kubernetes.io/"


def classes_by_resource(classes: Iterable[JSONObject]) -> dict[str, str]:
    """Map extended resources to the names of their classes. Of rival classes the newest wins, then the first name."""
    found = {}
    for device_class in sorted(sorted(classes, key=meta.name, reverse=True), key=_created):
        name = meta.name(device_class)
        found[_IMPLICIT_PREFIX + name] = name
        if resource := (device_class.get("spec") or {}).get("extendedResourceName"):
            found[resource] = name
    return found


def _created(document: JSONObject) -> str:
    return meta.creation_timestamp(document) or ""


def claim_name(pod: JSONObject) -> str:
    """Return the name of the pod's claim. It is not random, so a retry or a restart finds the claim again."""
    known = (pod.get("status") or {}).get("extendedResourceClaimStatus") or {}
    return (
        known.get("resourceClaimName") or f"{meta.name(pod)[:200].rstrip('.')}-extended-resources-{meta.uid(pod)[:5]}"
    )


def variants(pod: JSONObject, classes: Mapping[str, str], columns: Columns) -> list[Variant]:
    """Group the nodes by which of the resources in ``classes`` they do not advertise."""
    groups: list[tuple[Mask, dict[str, str]]] = [(columns.live, {})]
    for resource, class_name in classes.items():
        is_advertised = columns.column(columns.allocatable, resource) > 0
        advertising = [(nodes & is_advertised, claimed) for nodes, claimed in groups]
        claiming = [(nodes & ~is_advertised, claimed | {resource: class_name}) for nodes, claimed in groups]
        groups = [(nodes, claimed) for nodes, claimed in (*advertising, *claiming) if nodes.any()]
    return [Variant(nodes, *_claim(pod, claimed)) if claimed else Variant(nodes) for nodes, claimed in groups]


def _claim(pod: JSONObject, classes: Mapping[str, str]) -> tuple[JSONObject, JSONObject]:
    """Return the claim for the resources that ``classes`` maps, and the pod's ``extendedResourceClaimStatus``."""
    requests: list[JSONObject] = []
    mappings: list[JSONObject] = []
    for resource, class_name in sorted(classes.items()):
        counts, users = _requests(pod["spec"], resource)
        for name, count in counts.items():
            exactly = {"deviceClassName": class_name, "allocationMode": "ExactCount", "count": count}
            requests.append({"name": name, "exactly": exactly})
        mappings += [{"containerName": user, "resourceName": resource, "requestName": name} for user, name in users]
    owner = {"apiVersion": "v1", "kind": "Pod", "name": meta.name(pod), "uid": meta.uid(pod), "controller": True}
    metadata = {
        "namespace": meta.namespace(pod),
        "name": claim_name(pod),
        "annotations": {EXTENDED_CLAIM_ANNOTATION: "true"},
        "ownerReferences": [owner],
    }
    claim = {"metadata": metadata, "spec": {"devices": {"requests": requests}}}
    return claim, {"resourceClaimName": claim_name(pod), "requestMappings": mappings}


def _requests(spec: JSONMapping, resource: str) -> tuple[dict[str, int], list[tuple[str, str]]]:
    """Return the device count of each request for a resource, and the (container, request) pairs.

    An init container that runs to its end borrows the devices of the containers after it, and asks for the rest.
    """
    inits = spec.get("initContainers") or ()
    counts: dict[str, int] = {}
    users = []
    for index, container in reversed(list(enumerate([*inits, *spec.get("containers", ())]))):
        wanted = (container.get("resources") or {}).get("requests") or {}
        missing = amount(resource, wanted[resource]) if resource in wanted else 0
        if index < len(inits) and container.get("restartPolicy") != "Always":
            for name, count in counts.items():
                if missing > 0:
                    users.append((container["name"], name))
                    missing -= count
        if missing > 0:
            name = f"container-{index}-request-{sorted(wanted).index(resource)}"
            counts[name] = missing
            users.append((container["name"], name))
    return counts, users


def requested_classes(claim: JSONMapping | None) -> set[str]:
    requests = (claim["spec"].get("devices") or {}).get("requests") or () if claim else ()
    return {(request.get("exactly") or {}).get("deviceClassName", "") for request in requests}
