"""A pod or a rollout makes no progress, for a reason that no other rule knows."""

from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.rollout import condition, find_problem, is_rolled_out
from sextant._tools.diagnosis.findings import Finding, ObjectRef
from sextant._tools.diagnosis.pods import containers, is_ready, phase, pod_finding, status_of, troubled_pods
from sextant._tools.diagnosis.rules.scheduling import awaits_new_node
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import from_condition, from_event, kubectl, shorten

_POD_SECONDS = 120
_WORKLOAD_SECONDS = 60


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for pod in snapshot.derived(troubled_pods):
        since = (condition(pod, "Ready", "False") or {}).get("lastTransitionTime") or meta.creation_timestamp(pod)
        is_starting = phase(pod) == "Running" and all(found.running or found.terminated for found in containers(pod))
        is_starting = is_starting or any(found.is_init and found.running for found in containers(pod))
        is_starting = is_starting or awaits_new_node(snapshot, pod)
        if not is_ready(pod) and not is_starting and snapshot.age(since) > _POD_SECONDS:
            warnings = [event for event in snapshot.events(pod) if event.get("type") == "Warning"]
            cause = f"its pod is {phase(pod)} and not ready: {shorten(find_problem(pod, [pod]).text)}"
            step = kubectl("describe", ObjectRef.of(pod))
            yield pod_finding(snapshot, pod, cause, step, map(from_event, warnings[-2:]), severity="warning")
    for obj in (found for kind in ("Deployment", "StatefulSet", "DaemonSet") for found in snapshot.all(kind)):
        ref = ObjectRef.of(obj)
        if is_rolled_out(obj) or meta.deletion_timestamp(obj):
            continue
        if overdue := condition(obj, "Progressing", "False"):
            cause = f"its rollout makes no progress: {overdue.get('reason')}"
            yield Finding(ref, cause, kubectl("describe", ref), (from_condition(obj, overdue),))
        elif not status_of(obj).get("observedGeneration") and snapshot.age_of(obj) > _WORKLOAD_SECONDS:
            yield Finding(ref, "no controller has acted on it", "Check that the controller manager runs.")
