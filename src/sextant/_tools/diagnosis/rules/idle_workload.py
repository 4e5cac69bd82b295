"""A workload does not run what its template says: its rollout is paused or held, or it fits no node."""

from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.projects import awaits_start
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef, Severity
from sextant._tools.diagnosis.pods import status_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import kubectl, label_text


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for deployment in snapshot.all("Deployment"):
        ref = ObjectRef.of(deployment)
        spec = deployment["spec"]
        status = status_of(deployment)
        updated = status.get("updatedReplicas", 0)
        wanted = spec.get("replicas", 1)
        if spec.get("paused") and updated < wanted and (status.get("replicas") or not awaits_start(deployment)):
            evidence = (Evidence("status", f"{updated} of {wanted} replicas have the current template", ref),)
            severity: Severity = "info" if status.get("availableReplicas", 0) >= wanted else "warning"
            yield Finding(ref, "its rollout is paused", kubectl("rollout resume", ref), evidence, severity=severity)
    for obj in (*snapshot.all("StatefulSet"), *snapshot.all("DaemonSet")):
        ref = ObjectRef.of(obj)
        status = status_of(obj)
        strategy = obj["spec"].get("updateStrategy") or {}
        is_held = strategy.get("type") == "OnDelete" or (strategy.get("rollingUpdate") or {}).get("partition")
        total = status.get("replicas") or status.get("currentNumberScheduled", 0)
        if is_held and (status.get("updatedReplicas") or status.get("updatedNumberScheduled", 0)) < total:
            cause = "some pods have an old template, because updateStrategy is OnDelete or has a partition"
            yield Finding(ref, cause, "Delete the old pods, or change the strategy.", severity="info")
        if ref.kind == "DaemonSet" and status.get("observedGeneration") and not status.get("desiredNumberScheduled"):
            selector = template_of(obj)["spec"].get("nodeSelector") or {}
            reason = (
                f"matches its nodeSelector {label_text(selector)}" if selector else "fits its affinity and tolerations"
            )
            # Distributions ship DaemonSets for platforms and hardware that a cluster may not have.
            is_optional = meta.namespace(obj) == "kube-system" or any("/" in key for key in selector)
            step = "Label a node, or correct the selector and the tolerations."
            yield Finding(
                ref, f"it runs no pods: no node {reason}", step, severity="info" if is_optional else "warning"
            )
