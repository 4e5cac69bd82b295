"""An object's deletion does not finish."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import RECENT_SECONDS, containers, references, status_of
from sextant._tools.diagnosis.snapshot import Snapshot, group, last_seen
from sextant._tools.diagnosis.wording import from_condition, from_event, kubectl, listing, shorten

_FINALIZER_SECONDS = 5
_CLEANUP_SECONDS = 60
_TEARDOWN_SECONDS = 600
_TEARDOWN_KINDS = ("Service", "Ingress", "Gateway", "Node", "NodeClaim", "Machine", "PersistentVolume", "Application")
"""What stands for a cloud's balancer, machine or disk, or for a whole application, and takes minutes to remove."""
_DEFAULT_GRACE_SECONDS = 30
_REMOVE = """--type=merge -p '{"metadata":{"finalizers":null}}'"""


def check(snapshot: Snapshot) -> Iterator[Finding]:
    deleted = [obj for objects in snapshot.objects.values() for obj in objects if meta.deletion_timestamp(obj)]
    contents = group((meta.namespace(obj), ObjectRef.of(obj)) for obj in deleted)
    stuck: set[str] = set()
    busy: set[str] = set()
    for obj in sorted(deleted, key=lambda found: found["kind"] == "Namespace"):
        ref = ObjectRef.of(obj)
        seconds = snapshot.age(meta.deletion_timestamp(obj))
        if seconds > _FINALIZER_SECONDS and (finding := _blocker(snapshot, obj, seconds)):
            (busy if finding.severity == "info" else stuck).add(ref.namespace)
            yield finding
        elif ref.kind == "Pod" and seconds < 0:
            yield from _grace_period(obj, -seconds)
        elif ref.kind == "Namespace" and (ref.name in stuck or (seconds > _CLEANUP_SECONDS and ref.name not in busy)):
            conditions = [found for found in status_of(obj).get("conditions") or () if found["status"] == "True"]
            apis = snapshot.all("APIService") if any("Discovery" in found["type"] for found in conditions) else ()
            yield Finding(
                ref,
                "the namespace is stuck in Terminating: its contents cannot all be deleted",
                "Remove what the conditions name.",
                tuple(from_condition(obj, found) for found in conditions),
                depends_on=(*contents.get(ref.name, ()), *map(ObjectRef.of, apis)),
            )


def _grace_period(pod: JSONObject, remaining: float) -> Iterator[Finding]:
    """Report a pod that takes longer to stop than the default grace period would allow."""
    ref = ObjectRef.of(pod)
    period = pod["metadata"].get("deletionGracePeriodSeconds") or 0
    if period - remaining > _DEFAULT_GRACE_SECONDS and (
        running := [found for found in containers(pod) if found.running]
    ):
        has_hook = (running[0].spec.get("lifecycle") or {}).get("preStop")
        reason = "has not finished its preStop hook or its shutdown" if has_hook else "has not exited on SIGTERM"
        yield Finding(
            ref,
            f"the pod stays in Terminating: {running[0].title} {reason}, and terminationGracePeriodSeconds is {period}",
            f"Make it exit on SIGTERM. To end it now: {kubectl('delete', ref, '--grace-period=1')}",
            (Evidence("status", f"it will be killed in {remaining:.0f} s", ref),),
            severity="info" if has_hook and period - remaining < RECENT_SECONDS else "warning",
        )


def _claim_users(snapshot: Snapshot) -> dict[ObjectRef, list[JSONObject]]:
    pods = (pod for pod in snapshot.all("Pod") if pod["spec"].get("nodeName"))
    return group((used.target, pod) for pod in pods for used in references(pod))


def _blocker(snapshot: Snapshot, obj: JSONObject, seconds: float) -> Finding | None:
    ref = ObjectRef.of(obj)
    finalizers = meta.finalizers(obj)
    evidence = (Evidence("status", f"deleted {seconds:.0f} s ago; finalizers: {listing(finalizers)}", ref),)
    users = snapshot.derived(_claim_users).get(ref, []) if "kubernetes.io/pvc-protection" in finalizers else []
    if staying := [ObjectRef.of(pod) for pod in users if not meta.deletion_timestamp(pod)]:
        cause = f"the claim is stuck in Terminating: {listing(staying)} still uses it"
        return Finding(ref, cause, "If it is meant to go, delete those pods, or scale their workload down.", evidence)
    if "kubernetes.io/pv-protection" in finalizers and status_of(obj).get("phase") == "Bound":
        holder = obj["spec"]["claimRef"]
        claim = ObjectRef("PersistentVolumeClaim", holder["namespace"], holder["name"])
        cause = f"the volume is stuck in Terminating: it is still bound to {claim}"
        return Finding(ref, cause, kubectl("delete", claim), evidence, (claim,))
    built_in = ("foregroundDeletion", "orphan", "kubernetes.io/", "batch.kubernetes.io/")
    if foreign := [name for name in finalizers if not name.startswith(built_in)]:
        return _cleanup(snapshot, obj, listing(foreign), evidence)
    if seconds < _CLEANUP_SECONDS or ref.kind == "Namespace":
        return None
    if ref.kind == "Pod" and not finalizers:
        node = ObjectRef("Node", "", obj["spec"].get("nodeName", ""))
        cause = f"the pod is stuck in Terminating: the kubelet of {node} has not confirmed that it stopped"
        step = f"Check the node. If it is gone for good: {kubectl('delete', ref, '--force')}"
        return Finding(ref, cause, step, evidence, depends_on=(node,))
    waits_for = tuple(map(ObjectRef.of, (*snapshot.owned_by(obj), *users)))
    cause = f"its deletion is stuck at the finalizer {listing(finalizers)}"
    return Finding(ref, cause, "Delete what depends on it.", evidence, depends_on=waits_for)


def _cleanup(snapshot: Snapshot, obj: JSONObject, finalizers: str, evidence: tuple[Evidence, ...]) -> Finding:
    """Explain a deletion that waits for a finalizer.

    The object's events tell whether the controller is at work, fails, or is gone.
    """
    ref = ObjectRef.of(obj)
    seconds = snapshot.age(meta.deletion_timestamp(obj))
    events = [event for event in snapshot.events(obj) if snapshot.age(last_seen(event)) <= seconds][-1:]
    if ref.kind == "Pod":  # its events are the kubelet's
        events = []
    evidence += tuple(map(from_event, events))
    patience = _CLEANUP_SECONDS if "." in ref.group else _FINALIZER_SECONDS
    if events or ref.kind in _TEARDOWN_KINDS:
        patience = _TEARDOWN_SECONDS
    if seconds <= patience:
        cause = f"it is being deleted, and waits for the cleanup of the finalizer {finalizers}"
        return Finding(ref, cause, "Wait: that can take minutes.", evidence, severity="info")
    if events and snapshot.age(last_seen(events[0])) < RECENT_SECONDS:
        cause = f"its deletion is stuck at the finalizer {finalizers}: {shorten(events[0].get('message', ''))}"
        return Finding(ref, cause, "Remove the obstacle that the event names, or see its controller's log.", evidence)
    cause = f"its deletion is stuck: no controller has removed the finalizer {finalizers}"
    step = (
        "Start the controller that owns it, or see its log. If it is gone for good, skip the cleanup, which leaves "
        f"behind what it would have removed: {kubectl('patch', ref, _REMOVE)}"
    )
    return Finding(ref, cause, step, evidence)
