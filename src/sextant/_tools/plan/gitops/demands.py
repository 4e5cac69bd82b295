"""Whether a commit asks anything new of the nodes and volumes, which a plan without a cluster does not know.

The base commit is taken to run. A pod that asks no more than the one it replaces fits where that one ran. A rolling
update first starts an extra pod: room for it is assumed, but not that it can share a port, a device or a disk.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.podresources import pod_resources
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan import gaps
from sextant._tools.plan.gitops.impact import Edit, Impact, lasting_labels

CONCLUSIONS = (gaps.SCHEDULING, gaps.VOLUME_BINDING, gaps.CLASSES_AND_PREEMPTION)
"""Those of ``not_seen`` that only new demands bear on."""
ASSUMPTION = "New pods ask no more than those they replace, so they are taken to fit, also the extra ones of a rollout."

_PLACEMENT = (
    "nodeName", "nodeSelector", "affinity", "topologySpreadConstraints", "schedulerName",
    "schedulingGates", "priorityClassName", "runtimeClassName", "resourceClaims", "resources", "overhead",
    "hostNetwork", "os",
)  # fmt: skip
_LOCAL_VOLUMES = frozenset({"name", "configMap", "secret", "emptyDir", "projected", "downwardAPI"})
_SUPPLIES = ("PersistentVolumeClaim", "PersistentVolume", "StorageClass", "PriorityClass", "RuntimeClass", "LimitRange")
_DIVISIBLE = frozenset({"cpu", "memory", "ephemeral-storage"})


def are_unchanged(impact: Impact) -> bool:
    for edit in impact.edits:
        if edit.ref.kind in _SUPPLIES and not edit.is_relabelling:
            return False
        try:
            if edit.is_workload and _asks_more(edit, impact):
                return False
        except LookupError, TypeError, AttributeError, ValueError:  # the API server names the fault
            return False
    return True


def _asks_more(edit: Edit, impact: Impact) -> bool:
    ref, old, new = edit
    if not old or not new:
        return bool(new)
    if needs_other_room(old, new):
        return True
    return template_of(old) != template_of(new) and _waits_for_extra_pod(new) and _is_exclusive(ref, new, impact)


def needs_other_room(old: JSONObject, new: JSONObject) -> bool:
    """Whether a workload's new pods may not fit where its old ones run."""
    if _count(new) > _count(old) or _constraints(new) != _constraints(old) or not _keeps_nodes(old, new):
        return True
    before = _requests(old)
    after = _requests(new)
    return any(key not in before or amount > before[key] for key, amount in after.items())


def _count(workload: JSONObject) -> int:
    spec = workload["spec"]
    count = spec.get("replicas", spec.get("parallelism"))
    return 0 if spec.get("suspend") else int(1 if count is None else count)


def _containers(workload: JSONObject) -> list[JSONObject]:
    spec = template_of(workload)["spec"]
    return [*spec["containers"], *(spec.get("initContainers") or ())]


def _host_ports(workload: JSONObject) -> list[JSONObject]:
    ports = (port for container in _containers(workload) for port in container.get("ports") or ())
    return [port for port in ports if port.get("hostPort") or template_of(workload)["spec"].get("hostNetwork")]


def _constraints(workload: JSONObject) -> object:
    template = template_of(workload)
    volumes = [one for one in template["spec"].get("volumes") or () if not _LOCAL_VOLUMES.issuperset(one)]
    placement = [template["spec"].get(field) or None for field in _PLACEMENT]
    own = [workload["spec"].get(field) for field in ("volumeClaimTemplates", "strategy", "updateStrategy")]
    return lasting_labels(template), placement, volumes, _host_ports(workload), own


def _keeps_nodes(old: JSONObject, new: JSONObject) -> bool:
    """Whether the tolerations leave the pods their nodes, and ask for no others.

    More tolerations only widen the choice, unless the pods go to every tolerated node or are spread over them.
    """
    before, after = (template_of(one)["spec"].get("tolerations") or [] for one in (old, new))
    if new["kind"] == "DaemonSet" or template_of(new)["spec"].get("topologySpreadConstraints"):
        return before == after
    return all(toleration in after for toleration in before)


def _requests(workload: JSONObject) -> dict[str, int]:
    """Return what the scheduler reserves for a pod, by resource."""
    spec = template_of(workload)["spec"]
    defaulted = {part: list(map(_with_requests, spec.get(part) or ())) for part in ("containers", "initContainers")}
    return {name: amount.milli_value() for name, amount in pod_resources(defaulted, "requests").items()}


def _with_requests(container: JSONObject) -> JSONObject:
    """Return a container with only its resource requests. A limit stands for a request that is not given."""
    resources = container.get("resources") or {}
    return container | {"resources": {"requests": (resources.get("limits") or {}) | (resources.get("requests") or {})}}


def _waits_for_extra_pod(workload: JSONObject) -> bool:
    """Whether a rollout stops no pod before a new one is ready. A Deployment rounds its percentage down."""
    strategy = workload["spec"].get("strategy") or workload["spec"].get("updateStrategy") or {}
    rolling = strategy.get("rollingUpdate") or {}
    if workload["kind"] != "Deployment":
        return str(rolling.get("maxSurge", 0)) not in {"0", "0%"}
    allowed = str(rolling.get("maxUnavailable", "25%"))
    unavailable = int(allowed[:-1]) * _count(workload) // 100 if allowed.endswith("%") else int(allowed)
    return strategy.get("type") != "Recreate" and not unavailable


def _is_exclusive(ref: ObjectRef, workload: JSONObject, impact: Impact) -> bool:
    """Whether a pod may be unable to run beside its predecessor, however much room there is."""
    spec = template_of(workload)["spec"]
    repulsion = (spec.get("affinity") or {}).get("podAntiAffinity") or {}
    has_devices = spec.get("resourceClaims") or any(name not in _DIVISIBLE for name in _requests(workload))
    if has_devices or _host_ports(workload) or repulsion.get("requiredDuringSchedulingIgnoredDuringExecution"):
        return True
    for volume in spec.get("volumes") or ():
        if name := (volume.get("persistentVolumeClaim") or {}).get("claimName"):
            claim = impact.after.get(ObjectRef("PersistentVolumeClaim", ref.namespace, name))
            if not claim or not any(mode.endswith("Many") for mode in claim["spec"]["accessModes"]):
                return True
    return False
