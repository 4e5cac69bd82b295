"""Node eligibility for DaemonSet pods, and the affinity that pins a pod to its node."""

from copy import deepcopy

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.node_affinity import fits_node
from sextant._systems.kubernetes.controllers.nodes.eviction import tolerates

_EXISTS_NO_EXECUTE = ("not-ready", "unreachable")
_EXISTS_NO_SCHEDULE = ("disk-pressure", "memory-pressure", "pid-pressure", "unschedulable")


def daemon_tolerations(spec: JSONObject) -> list[JSONObject]:
    """Return the pod's tolerations plus the default DaemonSet tolerations for node condition taints."""
    wanted = [(name, "NoExecute") for name in _EXISTS_NO_EXECUTE] + [
        (name, "NoSchedule") for name in _EXISTS_NO_SCHEDULE
    ]
    if spec.get("hostNetwork"):
        wanted.append(("network-unavailable", "NoSchedule"))
    own: list[JSONObject] = list(spec.get("tolerations") or ())
    for name, effect in wanted:
        toleration = {"key": f"node.kubernetes.io/{name}", "operator": "Exists", "effect": effect}
        if toleration not in own:
            own.append(toleration)
    return own


def placement(daemon_set: JSONObject, node: JSONObject) -> tuple[bool, bool]:
    """Return whether a daemon pod should be started on a node, and whether an existing one may keep running."""
    spec = daemon_set["spec"]["template"]["spec"]
    if spec.get("nodeName") not in {None, "", node["metadata"]["name"]} or not fits_node(spec, node):
        return False, False
    taints = (node.get("spec") or {}).get("taints")
    if not taints:
        return True, True
    tolerations = daemon_tolerations(spec)
    untolerated = {
        taint["effect"] for taint in taints if not any(tolerates(toleration, taint) for toleration in tolerations)
    }
    return not untolerated & {"NoSchedule", "NoExecute"}, "NoExecute" not in untolerated


def pin(spec: JSONObject, node_name: str) -> JSONObject:
    """Return a copy of the pod spec with required node affinity to one node.

    The scheduler still runs its usual checks before it binds the pod there.
    """
    pinned = deepcopy(spec)
    affinity = pinned.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    required = affinity.setdefault("requiredDuringSchedulingIgnoredDuringExecution", {})
    field = {"key": "metadata.name", "operator": "In", "values": [node_name]}
    terms = required.get("nodeSelectorTerms") or [{}]
    required["nodeSelectorTerms"] = [{**term, "matchFields": [field]} for term in terms]
    pinned["tolerations"] = daemon_tolerations(spec)
    return pinned


def target_node(pod: JSONObject) -> str:
    """Return the node that a DaemonSet pod is bound to, or else the one that its node affinity names."""
    spec = pod["spec"]
    if spec.get("nodeName"):
        return str(spec["nodeName"])
    affinity = ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get(
        "requiredDuringSchedulingIgnoredDuringExecution"
    ) or {}
    for term in affinity.get("nodeSelectorTerms") or ():
        for field in term.get("matchFields") or ():
            if (field.get("key"), field.get("operator"), len(field.get("values") or ())) == ("metadata.name", "In", 1):
                return str(field["values"][0])
    return ""
