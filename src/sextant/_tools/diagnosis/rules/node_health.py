"""A node is not ready, or is short of memory, disk or process IDs."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import current_pods, status_of
from sextant._tools.diagnosis.snapshot import Snapshot, group
from sextant._tools.diagnosis.wording import from_condition, kubectl

_JOINING_SECONDS = 180
_REGISTRATION_SECONDS = 5
_LEAVING_SECONDS = 600
_PRESSURES = ("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    pods = group((pod["spec"].get("nodeName"), pod) for pod in snapshot.derived(current_pods))
    for node in snapshot.all("Node"):
        ref = ObjectRef.of(node)
        own = pods.get(meta.name(node), [])
        if down := condition(node, "Ready", "False") or condition(node, "Ready", "Unknown"):
            cause = "the node has stopped reporting" if down["status"] == "Unknown" else "the node is not ready"
            step = "Check the machine, its kubelet and its network."
            failure = Finding(ref, cause, step, (from_condition(node, down),), tuple(map(ObjectRef.of, own)))
            yield _coming_or_going(snapshot, node, down) or failure
            continue
        for pressure in filter(None, (condition(node, kind, "True") for kind in _PRESSURES)):
            evicted = tuple(ObjectRef.of(pod) for pod in own if status_of(pod).get("reason") == "Evicted")
            step = f"Free that resource on the node; see what uses it: {kubectl('describe', ref)}"
            evidence = (from_condition(node, pressure),)
            yield Finding(ref, f"the node has {pressure['type']}", step, evidence, evicted, "warning")


def _coming_or_going(snapshot: Snapshot, node: JSONObject, down: JSONObject) -> Finding | None:
    """Return a note for an unready node that is being removed, or is new and has never been ready."""
    age = snapshot.age_of(node)
    deleted = meta.deletion_timestamp(node)
    was_ready = age - snapshot.age(down.get("lastTransitionTime")) > _REGISTRATION_SECONDS
    if deleted and snapshot.age(deleted) < _LEAVING_SECONDS:
        cause = "the node is not ready: it is being removed"
    elif age < _JOINING_SECONDS and down["status"] == "False" and not was_ready:
        cause = "the node is not ready yet: it has just joined"
    else:
        return None
    return Finding(ObjectRef.of(node), cause, "Wait for it.", (from_condition(node, down),), severity="info")
