"""What the copy's store starts with: the snapshot's objects, and stand-ins for the unseen ones that they need."""

import uuid
from collections.abc import Callable, Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.resources import NAMESPACES, NODES, PERSISTENTVOLUMES, PODS, ResourceType
from sextant._shared.kube.kinds.kinds import catalog
from sextant._systems.kubernetes.node.machine.registration import healthy_conditions
from sextant._tools.plan.admission_inputs import unreadable_parameters
from sextant._tools.plan.caveats import Caveat
from sextant._tools.plan.copy.skew import adapted
from sextant._tools.plan.copy.stand_ins import volume_for
from sextant._tools.plan.model import Snapshot


def contents(snapshot: Snapshot, note: Callable[[Caveat], None]) -> dict[ResourceType, list[JSONObject]]:
    """Return the objects to store. ``note`` receives a caveat for what is left out."""
    found = dict(snapshot.objects)
    found.pop(resources.VOLUMEATTACHMENTS, None)  # nothing would detach them, and they count against nodes' limits
    for resource, infer in ((NAMESPACES, _namespaces), (NODES, _nodes), (PERSISTENTVOLUMES, _volumes)):
        if resource == NAMESPACES or not snapshot.has_seen(resource):
            known = set(map(meta.name, snapshot.of(resource)))
            inferred = [completed(obj, resource, snapshot) for obj in infer(snapshot) if meta.name(obj) not in known]
            found[resource] = snapshot.of(resource) + inferred
    unusable = [binding for _, binding in unreadable_parameters(snapshot)]  # they might deny everything
    for resource, objects in found.items():
        if resource.kind.endswith("AdmissionPolicyBinding"):
            found[resource] = [binding for binding in objects if binding not in unusable]
    return {resource: adapted(resource, objects, snapshot, note) for resource, objects in found.items()}


def completed(obj: JSONObject, resource: ResourceType, snapshot: Snapshot) -> JSONObject:
    """Return a partial object with the type and the metadata that every stored one has."""
    metadata = {"uid": str(uuid.uuid4()), "creationTimestamp": meta.rfc3339(snapshot.taken_at)} | obj["metadata"]
    return obj | {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata}


def schemaless_definitions(snapshot: Snapshot) -> dict[str, JSONObject]:
    """Return by name a CRD that accepts anything, for each resource of the source that the copy would not serve."""
    known = {f"{resource.plural}.{resource.group}" for resource in catalog().resources()}
    known.update(map(meta.name, snapshot.of(resources.CUSTOMRESOURCEDEFINITIONS)))
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    found: dict[str, JSONObject] = {}
    for resource in dict.fromkeys([*snapshot.objects, *snapshot.served]):
        if resource.group and (name := resource.group_resource) not in known:
            spec = {
                "group": resource.group,
                "names": {"plural": resource.plural, "kind": resource.kind},
                "scope": "Namespaced" if resource.namespaced else "Cluster",
                "versions": [],
            }
            versions = found.setdefault(name, {"metadata": {"name": name}, "spec": spec})["spec"]["versions"]
            versions.append({"name": resource.version, "served": True, "storage": not versions, "schema": schema})
    return found


def _namespaces(snapshot: Snapshot) -> Iterator[JSONObject]:
    names = {
        meta.namespace(obj) for objects in (*snapshot.objects.values(), snapshot.other_pods or ()) for obj in objects
    }
    for name in sorted(names - {""}):
        yield {"metadata": {"name": name}, "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}}


def _nodes(snapshot: Snapshot) -> Iterator[JSONObject]:
    """Yield the nodes that pods are bound to, or else one, with the labels that those pods require."""
    daemon_sets = {meta.uid(owner): owner["spec"]["template"] for owner in snapshot.of(resources.DAEMONSETS)}
    nodes: dict[str, dict[str, str]] = {}
    for pod in (*snapshot.of(PODS), *(snapshot.other_pods or ())):
        if name := pod["spec"].get("nodeName"):
            template = daemon_sets.get((meta.controller_of(pod) or {}).get("uid", ""), pod)
            nodes.setdefault(name, {}).update(_required_labels(template["spec"]))
    for name, required in (nodes or {"assumed-node": {}}).items():
        labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"} | required
        yield {"metadata": {"name": name, "labels": labels}, "status": {"conditions": healthy_conditions()}}


def _required_labels(spec: JSONObject) -> dict[str, str]:
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    terms = (affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}).get("nodeSelectorTerms") or [{}]
    return {
        expression["key"]: (expression.get("values") or [""])[0]
        for expression in terms[0].get("matchExpressions") or ()
        if expression["operator"] in {"In", "Exists"}
    } | dict(spec.get("nodeSelector") or {})


def _volumes(snapshot: Snapshot) -> Iterator[JSONObject]:
    for claim in snapshot.of(resources.PERSISTENTVOLUMECLAIMS):
        if (claim.get("status") or {}).get("phase") == "Bound":
            yield volume_for(claim, {"reclaimPolicy": "Retain"}) | {"status": {"phase": "Bound"}}
