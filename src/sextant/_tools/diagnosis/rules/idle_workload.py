"""A workload does not run what its template says: its rollout is paused or held, or it fits no node."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.projects import awaits_start
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef, Severity
from sextant._tools.diagnosis.pods import status_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import kubectl, label_text


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for deployment in snapshot.all("Deployment"):
        yield from _paused_rollout(deployment)
    for stateful_set in snapshot.all("StatefulSet"):
        yield from _held_rollout(stateful_set)
    for daemon_set in snapshot.all("DaemonSet"):
        yield from _held_rollout(daemon_set)
        yield from _without_nodes(daemon_set)


def _paused_rollout(deployment: JSONObject) -> Iterator[Finding]:
    ref = ObjectRef.of(deployment)
    spec = deployment["spec"]
    status = status_of(deployment)
    updated = status.get("updatedReplicas", 0)
    wanted = spec.get("replicas", 1)
    if spec.get("paused") and updated < wanted and (status.get("replicas") or not awaits_start(deployment)):
        evidence = (Evidence("status", f"{updated} of {wanted} replicas have the current template", ref),)
        severity: Severity = "info" if status.get("availableReplicas", 0) >= wanted else "warning"
        yield Finding(ref, "its rollout is paused", kubectl("rollout resume", ref), evidence, severity=severity)


def _held_rollout(obj: JSONObject) -> Iterator[Finding]:
    """Note a StatefulSet or DaemonSet whose update strategy leaves old pods running."""
    status = status_of(obj)
    strategy = obj["spec"].get("updateStrategy") or {}
    is_held = strategy.get("type") == "OnDelete" or (strategy.get("rollingUpdate") or {}).get("partition")
    total = status.get("replicas") or status.get("currentNumberScheduled", 0)
    if is_held and (status.get("updatedReplicas") or status.get("updatedNumberScheduled", 0)) < total:
        cause = "some pods have an old template, because updateStrategy is OnDelete or has a partition"
        yield Finding(ObjectRef.of(obj), cause, "Delete the old pods, or change the strategy.", severity="info")


def _without_nodes(daemon_set: JSONObject) -> Iterator[Finding]:
    """Report a DaemonSet that no node suits."""
    status = status_of(daemon_set)
    if not status.get("observedGeneration") or status.get("desiredNumberScheduled"):
        return
    selector = template_of(daemon_set)["spec"].get("nodeSelector") or {}
    reason = f"matches its nodeSelector {label_text(selector)}" if selector else "fits its affinity and tolerations"
    # Distributions ship DaemonSets for platforms and hardware that a cluster may not have.
    is_optional = meta.namespace(daemon_set) == "kube-system" or any("/" in key for key in selector)
    cause = f"it runs no pods: no node {reason}"
    step = "Label a node, or correct the selector and the tolerations."
    yield Finding(ObjectRef.of(daemon_set), cause, step, severity="info" if is_optional else "warning")
