"""Node health, judged by when heartbeats were observed locally, and the taints for node conditions."""

from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._systems.kubernetes.controllers import conditions

type Taints = list[JSONObject]

NOT_READY = "node.kubernetes.io/not-ready"
UNREACHABLE = "node.kubernetes.io/unreachable"
UNSCHEDULABLE = "node.kubernetes.io/unschedulable"

# Per condition: the taint for each status that is trouble.
CONDITION_TAINTS: dict[str, dict[str, str]] = {
    "Ready": {"False": NOT_READY, "Unknown": UNREACHABLE},
    "MemoryPressure": {"True": "node.kubernetes.io/memory-pressure"},
    "DiskPressure": {"True": "node.kubernetes.io/disk-pressure"},
    "PIDPressure": {"True": "node.kubernetes.io/pid-pressure"},
    "NetworkUnavailable": {"True": "node.kubernetes.io/network-unavailable"},
}
_OWN_KEYS = {UNSCHEDULABLE, *(key for taints in CONDITION_TAINTS.values() for key in taints.values())}
_HEARTBEAT_CONDITIONS = ("Ready", "MemoryPressure", "DiskPressure", "PIDPressure")


@dataclass(slots=True)
class Heartbeat:
    """A node's last heartbeat, timed by the local clock. Timestamps reported by the node are not trusted."""

    seen_at: float
    renew_time: str = ""
    ready_heartbeat: str = ""

    def observe(self, node: JSONObject, lease: JSONObject | None, now: float) -> None:
        renew_time = ((lease or {}).get("spec") or {}).get("renewTime", "")
        ready_heartbeat = (ready_condition(node) or {}).get("lastHeartbeatTime") or ""
        if renew_time != self.renew_time or ready_heartbeat != self.ready_heartbeat:
            self.seen_at, self.renew_time, self.ready_heartbeat = now, renew_time, ready_heartbeat


def ready_condition(node: JSONObject) -> JSONObject | None:
    return conditions.find((node.get("status") or {}).get("conditions"), "Ready")


def ready_status(node: JSONObject) -> str:
    """Return the status of the node's Ready condition, or "Unknown" if it has never reported one."""
    condition = ready_condition(node)
    return condition["status"] if condition else "Unknown"


def silent_conditions(node: JSONObject, now: float) -> list[JSONObject]:
    """Return the conditions, all Unknown, of a node that has stopped posting status."""
    found = list((node.get("status") or {}).get("conditions") or ())
    for kind in _HEARTBEAT_CONDITIONS:
        old = conditions.find(found, kind)
        if old is not None and old["status"] == "Unknown":
            continue
        if old is None:
            reason, message = "NodeStatusNeverUpdated", "Kubelet never posted node status."
            stamp = node["metadata"]["creationTimestamp"]
        else:
            reason, message = "NodeStatusUnknown", "Kubelet stopped posting node status."
            stamp = old.get("lastHeartbeatTime") or rfc3339(now)
        fresh = {**conditions.make(kind, "Unknown", reason, message, now), "lastHeartbeatTime": stamp}
        found = conditions.with_condition(found, fresh)
    return found


def wanted_taints(node: JSONObject, now: float, *, may_evict: bool) -> Taints:
    """Return the node's taints, updated to match its conditions. Other taints are preserved.

    ``may_evict`` is False while all nodes are unhealthy, which suggests a network fault, so no pods are evicted.
    """
    spec = node.get("spec") or {}
    old: Taints = spec.get("taints") or []
    wanted: list[tuple[str, str]] = [(UNSCHEDULABLE, "NoSchedule")] if spec.get("unschedulable") else []
    for condition in (node.get("status") or {}).get("conditions") or ():
        if key := CONDITION_TAINTS.get(condition["type"], {}).get(condition["status"]):
            wanted.append((key, "NoSchedule"))
            if condition["type"] == "Ready" and may_evict:
                wanted.append((key, "NoExecute"))
    kept = [taint for taint in old if not _is_ours(taint) or (taint["key"], taint["effect"]) in wanted]
    present = {(taint["key"], taint["effect"]) for taint in kept}
    added = [
        {"key": key, "effect": effect, "timeAdded": rfc3339(now)}
        for key, effect in wanted
        if (key, effect) not in present
    ]
    return kept + added


def _is_ours(taint: JSONObject) -> bool:
    if taint["effect"] == "NoExecute":
        return taint["key"] in {NOT_READY, UNREACHABLE}
    return taint["effect"] == "NoSchedule" and taint["key"] in _OWN_KEYS
