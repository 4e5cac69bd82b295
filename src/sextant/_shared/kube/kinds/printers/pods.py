"""Table printer for pods, including the STATUS column derived from phase, conditions and container states."""

from typing import TYPE_CHECKING, Any, NamedTuple

from sextant._shared.kube.apimachinery.table import human_duration
from sextant._shared.kube.kinds.printers.cells import (
    NONE,
    Printer,
    age,
    columns,
    condition,
    condition_is_true,
    containers,
    labels,
    name_of,
    part,
    seconds_of,
)

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject


class PodSummary(NamedTuple):
    """The columns of a pod in ``kubectl get pods``."""

    ready: int
    total: int
    reason: str
    restarts: int
    last_restart: float | None


class _Counts:
    """The restart count of a group of containers and the time of the last restart."""

    def __init__(self) -> None:
        self.restarts = 0
        self.last: float | None = None

    def add(self, status: JSONObject) -> None:
        self.restarts += status.get("restartCount") or 0
        finished = seconds_of(part(status, "lastState", "terminated").get("finishedAt"))
        if finished is not None:
            self.last = finished if self.last is None else max(self.last, finished)


def summarize(pod: JSONObject) -> PodSummary:
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    init = {c.get("name"): c for c in spec.get("initContainers") or []}
    restartable = {name for name, c in init.items() if c.get("restartPolicy") == "Always"}
    total = len(spec.get("containers") or []) + len(restartable)
    reason, ready = _base_reason(pod), 0
    counts, sidecars = _Counts(), _Counts()
    initializing = False
    for position, entry in enumerate(status.get("initContainerStatuses") or []):
        counts.add(entry)
        is_sidecar = entry.get("name") in restartable
        if is_sidecar:
            sidecars.add(entry)
        if part(entry, "state", "terminated") and not entry["state"]["terminated"].get("exitCode"):
            continue
        if is_sidecar and entry.get("started"):
            ready += bool(entry.get("ready"))
            continue
        reason, initializing = _init_reason(entry, position, len(init)), True
        break
    if not initializing or condition_is_true(pod, "Initialized"):
        counts = sidecars
        reason, running = _main_reason(status, reason, counts)
        ready += running
        if reason == "Completed" and running:
            reason = "Running" if condition_is_true(pod, "Ready") else "NotReady"
    return PodSummary(ready, total, _deleted_reason(pod, reason), counts.restarts, counts.last)


def _base_reason(pod: JSONObject) -> str:
    status = pod.get("status") or {}
    scheduled = condition(pod, "PodScheduled") or {}
    if scheduled.get("reason") == "SchedulingGated":
        return "SchedulingGated"
    return status.get("reason") or status.get("phase") or ""


def _init_reason(entry: JSONObject, position: int, total: int) -> str:
    terminated = part(entry, "state", "terminated")
    if terminated:
        return f"Init:{terminated.get('reason') or _exit(terminated)}"
    waiting = part(entry, "state", "waiting").get("reason")
    return f"Init:{waiting}" if waiting and waiting != "PodInitializing" else f"Init:{position}/{total}"


def _exit(terminated: JSONObject) -> str:
    signal = terminated.get("signal")
    return f"Signal:{signal}" if signal else f"ExitCode:{terminated.get('exitCode') or 0}"


def _main_reason(status: JSONObject, reason: str, counts: _Counts) -> tuple[str, int]:
    """Return a pod's STATUS reason and the number of its running, ready containers; add restarts to ``counts``.

    The reason is that of the first waiting or terminated container, or else ``reason``.
    """
    running = 0
    for entry in reversed(status.get("containerStatuses") or []):
        counts.add(entry)
        state = entry.get("state") or {}
        waiting, terminated = state.get("waiting") or {}, state.get("terminated")
        if waiting.get("reason"):
            reason = waiting["reason"]
        elif terminated:
            reason = terminated.get("reason") or _exit(terminated)
        elif entry.get("ready") and state.get("running") is not None:
            running += 1
    return reason, running


def _deleted_reason(pod: JSONObject, reason: str) -> str:
    if not (pod.get("metadata") or {}).get("deletionTimestamp"):
        return reason
    status = pod.get("status") or {}
    if status.get("reason") == "NodeLost":
        return "Unknown"
    return reason if status.get("phase") in ("Succeeded", "Failed") else "Terminating"


def _pod_cells(pod: JSONObject, now: float) -> list[Any]:
    found = summarize(pod)
    restarts = str(found.restarts)
    if found.restarts and found.last_restart is not None:
        restarts += f" ({human_duration(now - found.last_restart)} ago)"
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    addresses = [row.get("ip") for row in status.get("podIPs") or []]
    return [
        name_of(pod),
        f"{found.ready}/{found.total}",
        found.reason,
        restarts,
        age(pod, now),
        (addresses[0] if addresses else status.get("podIP")) or NONE,
        spec.get("nodeName") or NONE,
        status.get("nominatedNodeName") or NONE,
        _readiness_gates(pod),
    ]


def _readiness_gates(pod: JSONObject) -> str:
    gates = (pod.get("spec") or {}).get("readinessGates") or []
    passed = sum(condition_is_true(pod, gate.get("conditionType", "")) for gate in gates)
    return f"{passed}/{len(gates)}" if gates else NONE


def _template_cells(obj: JSONObject, _now: float) -> list[Any]:
    template = obj.get("template") or {}
    return [name_of(obj), *containers(template.get("spec") or {}), labels(part(template, "metadata", "labels"))]


PRINTERS = {
    ("", "Pod"): Printer(
        columns("Name,Ready,Status,Restarts,Age", "IP,Node,Nominated Node,Readiness Gates"), _pod_cells
    ),
    ("", "PodTemplate"): Printer(columns("Name,Containers,Images,Pod Labels"), _template_cells),
}
