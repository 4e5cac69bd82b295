"""A custom resource reports that it is not ready or has failed, or its status is about an earlier generation."""

from collections.abc import Iterator
from dataclasses import replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef, Severity
from sextant._tools.diagnosis.snapshot import Snapshot, last_seen
from sextant._tools.diagnosis.wording import ago, from_condition, from_event, kubectl, shorten

_GRACE_SECONDS = 20
_FAILING = (("Ready", "False"), ("Available", "False"), ("Degraded", "True"), ("Stalled", "True"))
_FAILURE_EVENTS = {"TerminalError": "its operator gave up on it", "ReconcileFailed": "a reconcile failed"}
"""By the event's reason, what an operator of ``client.controller`` reports of a kind that it does not define."""


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for obj in (found for kind, objects in snapshot.objects.items() if "." in kind for found in objects):
        status = obj.get("status", {})
        conditions = status.get("conditions", []) if isinstance(status, dict) else None
        if not isinstance(conditions, list) or not all(isinstance(entry, dict) for entry in conditions):
            continue
        failed = condition(obj, "Succeeded", "False")
        if failed and not any(condition(part, "Succeeded", "False") for part in snapshot.owned_by(obj)):
            yield _failed_run(obj, failed)
        if crash := _failed_reconcile(obj):
            finding = _operator_finding(
                obj, f"its operator fails to reconcile it: {shorten(str(crash['message']))}", crash
            )
            yield _with_generation(finding, obj)
        else:
            yield from _unreconciled(snapshot, obj, status, conditions)


def _unreconciled(
    snapshot: Snapshot, obj: JSONObject, status: JSONObject, conditions: list[JSONObject]
) -> Iterator[Finding]:
    """Report what any controller leaves: a failing condition, a stale status, or errors in place of a status."""
    error = _latest_error(snapshot, obj)
    when = ago(snapshot.age(last_seen(error))) if error else ""
    failing = next(filter(None, (condition(obj, *state) for state in _FAILING)), None)
    if failing and snapshot.age(failing.get("lastTransitionTime") or meta.creation_timestamp(obj)) > _GRACE_SECONDS:
        reason = shorten(str(failing.get("message") or failing.get("reason")))
        finding = _operator_finding(obj, f"the {obj['kind']} is not ready: {reason}", failing)
        yield _with_event(_with_generation(finding, obj), error)
    elif error and error.get("reason") in _FAILURE_EVENTS and "observedGeneration" not in status:
        # Only information: an operator that has restarted since does not know of the failure, and reports no recovery.
        failure = _FAILURE_EVENTS[error["reason"]]
        cause = f"{failure} {when}, and no later event tells of a success: {shorten(error['message'])}"
        yield _with_event(_operator_finding(obj, cause, None, "info"), error)
    elif _seconds_since_edit(snapshot, obj) > _GRACE_SECONDS and not meta.deletion_timestamp(obj):
        for finding in _stale(obj, status, conditions):
            cause = f"{finding.cause}; {when} it reported: {shorten(error['message'])}" if error else finding.cause
            yield _with_event(replace(finding, cause=cause), error)
        if error and not status:
            cause = f"it has no status, and its operator reported {when}: {shorten(error['message'])}"
            yield _with_event(_operator_finding(obj, cause, None, "info"), error)


def _latest_error(snapshot: Snapshot, obj: JSONObject) -> JSONObject | None:
    """Return the object's newest event if it reports an error since the last edit. kopf gives it the type Error."""
    newest = max(reversed(snapshot.events(obj)), key=_write_order, default=None)
    if newest is None or newest.get("type") not in ("Warning", "Error") or not newest.get("message"):
        return None
    return newest if snapshot.age(last_seen(newest)) <= _seconds_since_edit(snapshot, obj) else None


def _write_order(event: JSONObject) -> tuple[str, int]:
    """Order events by time, and within a second, in which a retry often follows its failure, by resourceVersion."""
    version = event["metadata"].get("resourceVersion", "")
    return last_seen(event), int(version) if version.isdecimal() else 0


def _with_event(finding: Finding, event: JSONObject | None) -> Finding:
    return replace(finding, evidence=(*finding.evidence, from_event(event))) if event else finding


def _with_generation(finding: Finding, obj: JSONObject) -> Finding:
    """Add the evidence that the object's current generation was not observed, if that is so."""
    observed, generation = obj["status"].get("observedGeneration"), obj["metadata"].get("generation", 0)
    if not (isinstance(observed, int) and 0 < observed < generation):
        return finding
    text = f"observedGeneration is {observed}, and the current generation {generation}"
    return replace(finding, evidence=(*finding.evidence, Evidence("status", text, ObjectRef.of(obj))))


def _operator_finding(obj: JSONObject, cause: str, found: JSONObject | None, severity: Severity = "warning") -> Finding:
    ref = ObjectRef.of(obj)
    step = f"See its events and its operator's log: {kubectl('describe', ref)}"
    evidence = (from_condition(obj, found),) if found else ()
    return Finding(ref, cause, step, evidence, severity=severity, depends_on=(ref,))


def _failed_reconcile(obj: JSONObject) -> JSONObject | None:
    """Return the condition with which an operator of ``client.controller`` reports an exception."""
    for kind, reason in (("Reconciling", "ReconcileFailed"), ("Stalled", "TerminalError")):
        if (found := condition(obj, kind, "True")) and found.get("reason") == reason and found.get("message"):
            return found
    return None


def _seconds_since_edit(snapshot: Snapshot, obj: JSONObject) -> float:
    writes = [entry for entry in obj["metadata"].get("managedFields") or () if not entry.get("subresource")]
    return min((snapshot.age(entry["time"]) for entry in writes if entry.get("time")), default=snapshot.age_of(obj))


def _stale(obj: JSONObject, status: JSONObject, conditions: list[JSONObject]) -> Iterator[Finding]:
    """Report a status that describes an earlier generation. A minor condition may be one that is set only once."""
    generation = obj["metadata"].get("generation", 0)

    def is_stale(part: JSONObject) -> bool:
        observed = part.get("observedGeneration")
        return isinstance(observed, int) and 0 < observed < generation

    stale = [entry for entry in conditions if is_stale(entry) and "type" in entry and "status" in entry]
    summary = next((entry for entry in stale if entry["type"] in ("Ready", "Available")), None)
    if is_stale(status):
        cause = f"its operator has handled generation {status['observedGeneration']}, but not the current {generation}"
        yield _operator_finding(obj, cause, summary)
    elif stale:
        found = summary or stale[0]
        cause = f"its condition {found['type']} is about generation {found['observedGeneration']}"
        is_minor = summary is None and len(stale) < len(conditions)
        yield _operator_finding(obj, f"{cause}, not the current {generation}", found, "info" if is_minor else "warning")


def _failed_run(obj: JSONObject, failed: JSONObject) -> Finding:
    """Report a failed run, such as a PipelineRun. It is history, so it shows only when it is asked about."""
    ref = ObjectRef.of(obj)
    cause = f"the {ref.kind} has failed: {shorten(str(failed.get('message') or failed.get('reason')))}"
    step = f"Read its events and the logs of its pods, then start a new run: {kubectl('describe', ref)}"
    return Finding(ref, cause, step, (from_condition(obj, failed),), severity="info", depends_on=(ref,))
