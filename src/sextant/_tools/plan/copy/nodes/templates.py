"""Descriptions of nodes that do not exist yet, and of the groups that offer them."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.kubernetes.controllers.nodes.health import ready_status
from sextant._systems.kubernetes.node.machine.registration import healthy_conditions
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.requests import amount
from sextant._systems.kubernetes.scheduler.selectors import HOSTNAME, ZONE
from sextant._tools.diagnosis.findings import ObjectRef

OUTDATED = "plan.sextant.dev/outdated"
"""The taint of a node that an upgrade has yet to replace."""
_CONDITIONS = (
    "not-ready", "unreachable", "unschedulable", "memory-pressure", "disk-pressure", "pid-pressure",
    "network-unavailable", "out-of-service",
)  # fmt: skip
_TRANSIENT_TAINTS = (
    *(f"node.kubernetes.io/{condition}" for condition in _CONDITIONS),
    "cloud.google.com/impending-node-termination", "NodeWithImpairedVolumes",
    "node.cloudprovider.kubernetes.io/", "karpenter.sh/", "ToBeDeletedByClusterAutoscaler",
    "DeletionCandidateOfClusterAutoscaler", "ignore-taint.cluster-autoscaler.", "startup-taint.cluster-autoscaler.",
    "status-taint.cluster-autoscaler.", OUTDATED,
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class NodeTemplate:
    """A node without a name. CPU is counted in millicores."""

    labels: Mapping[str, str]
    taints: Sequence[JSONObject]
    capacity: Mapping[str, int]
    allocatable: Mapping[str, int]
    model: JSONObject
    """An existing node with the same kubelet, CSI drivers and static pods. It is empty if there is none."""

    @classmethod
    def like(cls, node: JSONObject) -> NodeTemplate:
        status = node.get("status") or {}
        taints = (node.get("spec") or {}).get("taints") or ()
        lasting = [taint for taint in taints if not taint["key"].startswith(_TRANSIENT_TAINTS)]
        return cls(
            meta.labels(node), lasting, amounts(status.get("capacity")), amounts(status.get("allocatable")), node
        )

    def node(self, name: str) -> JSONObject:
        """Return the Node. Labels that name the model, as those of local volume drivers do, get the new name."""
        former = meta.name(self.model) or None
        labels = {key: name if value == former and "node" in key else value for key, value in self.labels.items()}
        status = {
            "capacity": _quantities(self.capacity),
            "allocatable": _quantities(self.allocatable),
            "conditions": healthy_conditions(),
            "declaredFeatures": (self.model.get("status") or {}).get("declaredFeatures") or [],
        }
        metadata = {"name": name, "labels": labels | {HOSTNAME: name}}
        return {"metadata": metadata, "spec": {"taints": list(self.taints)}, "status": status}


@dataclass(frozen=True, slots=True)
class Offer:
    """Nodes that differ only in their machine, smallest first. A ``doubt`` says why they may not exist."""

    sizes: Sequence[NodeTemplate]
    doubt: str = ""


class NodeGroup(Protocol):
    """A NodePool, or a group of the Cluster Autoscaler."""

    ref: ObjectRef
    headroom: dict[str, int]
    """What its limits have left, by resource. ``nodes`` counts as one."""

    def offers(self, pod: PodInfo, /) -> Iterator[Offer]: ...


def amounts(quantities: Mapping[str, str] | None) -> dict[str, int]:
    return {resource: amount(resource, text) for resource, text in (quantities or {}).items()}


def _quantities(counted: Mapping[str, int]) -> dict[str, str]:
    units = {"cpu": (1, "m"), "memory": (1024, "Ki")}
    quantities = {}
    for resource, value in counted.items():
        divisor, suffix = units.get(resource, (1, ""))
        quantities[resource] = f"{value // divisor}{suffix}"
    return quantities


def zone_of(labels: Mapping[str, str]) -> str:
    return labels.get(ZONE) or labels.get("failure-domain.beta.kubernetes.io/zone", "")


def ready_last(nodes: Iterable[JSONObject]) -> list[JSONObject]:
    """Order nodes so that the best model is the last."""
    return sorted(nodes, key=lambda node: (ready_status(node) == "True", meta.name(node)))


def is_control_plane(node: JSONObject) -> bool:
    return any(f"node-role.kubernetes.io/{role}" in meta.labels(node) for role in ("control-plane", "master"))
