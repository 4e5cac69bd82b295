"""A node is not ready, or is short of memory, disk or process IDs."""

from collections.abc import Iterator

from sextant._diagnosis.findings import Finding, ObjectRef
from sextant._diagnosis.pods import current_pods, status_of
from sextant._diagnosis.snapshot import Snapshot, group
from sextant._diagnosis.wording import from_condition, kubectl
from sextant.api._workloads.rollout import condition
from sextant.apimachinery import meta

_PRESSURES = ("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    pods = group((pod["spec"].get("nodeName"), pod) for pod in snapshot.derived(current_pods))
    for node in snapshot.all("Node"):
        ref, own = ObjectRef.of(node), pods.get(meta.name(node), [])
        if down := condition(node, "Ready", "False") or condition(node, "Ready", "Unknown"):
            cause = "the node has stopped reporting" if down["status"] == "Unknown" else "the node is not ready"
            step = "Check the machine, its kubelet and its network."
            yield Finding(ref, cause, step, (from_condition(node, down),), tuple(map(ObjectRef.of, own)))
            continue
        for pressure in filter(None, (condition(node, kind, "True") for kind in _PRESSURES)):
            evicted = tuple(ObjectRef.of(pod) for pod in own if status_of(pod).get("reason") == "Evicted")
            step = f"Free that resource on the node; see what uses it: {kubectl('describe', ref)}"
            evidence = (from_condition(node, pressure),)
            yield Finding(ref, f"the node has {pressure['type']}", step, evidence, evicted, "warning")
