"""``describe`` output for Nodes, including their pods and resource requests."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._tools.cli.kubectl.describe.generic import annotations, conditions, date, title
from sextant._tools.cli.kubectl.describe.text import Lines

ROLE = "node-role.kubernetes.io/"
SHOWN = (("cpu", "requests"), ("cpu", "limits"), ("memory", "requests"), ("memory", "limits"))


def describe_node(lines: Lines, node: JSONObject, pods: list[JSONObject], lease: JSONObject | None) -> None:
    metadata, spec, status = node["metadata"], node.get("spec") or {}, node.get("status") or {}
    labels = metadata.get("labels") or {}
    lines.field("Name", metadata["name"])
    lines.field("Roles", ",".join(sorted(key.removeprefix(ROLE) for key in labels if key.startswith(ROLE))))
    lines.pairs("Labels", labels)
    annotations(lines, metadata.get("annotations"))
    lines.field("CreationTimestamp", date(metadata["creationTimestamp"]))
    taints = [
        f"{taint['key']}{'=' + taint['value'] if taint.get('value') else ''}:{taint['effect']}"
        for taint in spec.get("taints") or ()
    ]
    lines.field("Taints", "\n".join(taints))
    lines.field("Unschedulable", str(bool(spec.get("unschedulable"))).lower())
    if lease:
        lines.put("Lease:")
        lines.field("HolderIdentity", lease["spec"].get("holderIdentity"), 1)
        lines.field("RenewTime", date(lease["spec"].get("renewTime")), 1)
    conditions(lines, status.get("conditions"), "type", "status", "lastHeartbeatTime", "reason", "message")
    lines.put("Addresses:")
    for address in status.get("addresses") or ():
        lines.field(address["type"], address["address"], 1)
    for name in ("capacity", "allocatable"):
        lines.put(f"{name.title()}:")
        for resource, quantity in sorted((status.get(name) or {}).items()):
            lines.field(resource, quantity, 1)
    lines.put("System Info:")
    for key, value in (status.get("nodeInfo") or {}).items():
        if isinstance(value, str):
            lines.field(title(key), value, 1)
    lines.field("PodCIDR", spec.get("podCIDR"))
    _pods(lines, pods)
    _allocated(lines, pods, status.get("allocatable") or {})


def _pods(lines: Lines, pods: list[JSONObject]) -> None:
    lines.field("Non-terminated Pods", f"({len(pods)} in total)")
    header = ["Namespace", "Name", "CPU Requests", "CPU Limits", "Memory Requests", "Memory Limits", "Age"]
    rows = [
        [
            pod["metadata"]["namespace"],
            pod["metadata"]["name"],
            *(str(_total([pod], resource, kind)) for resource, kind in SHOWN),
            lines.age(pod["metadata"].get("creationTimestamp")),
        ]
        for pod in pods
    ]
    lines.table(header, rows)


def _allocated(lines: Lines, pods: list[JSONObject], allocatable: JSONObject) -> None:
    lines.put("Allocated resources:")
    rows = []
    for resource in ("cpu", "memory"):
        capacity = Quantity.parse(allocatable.get(resource, 0)).milli_value()
        cells = [_total(pods, resource, kind) for kind in ("requests", "limits")]
        rows.append([resource, *(_share(cell, capacity) for cell in cells)])
    lines.table(["Resource", "Requests", "Limits"], rows)


def _share(used: Quantity, capacity: int) -> str:
    return f"{used} ({used.milli_value() * 100 // capacity if capacity else 0}%)"


def _total(pods: list[JSONObject], resource: str, kind: str) -> Quantity:
    total = Quantity.parse(0)
    for pod in pods:
        for container in pod["spec"].get("containers") or ():
            found = ((container.get("resources") or {}).get(kind) or {}).get(resource, 0)
            total = total + Quantity.parse(found)
    return total
