"""An Application of Argo CD cannot be rendered or synced, or is degraded.

It has no Ready condition to say so.
"""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import status_of
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import kubectl, shorten


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for application in snapshot.all("Application.argoproj.io"):
        if finding := _finding(ObjectRef.of(application), status_of(application)):
            yield finding


def _finding(ref: ObjectRef, status: JSONObject) -> Finding | None:
    health = _state(status, "health")
    sync = _state(status, "sync")
    operation = status.get("operationState") or {}
    evidence: tuple[Evidence, ...] = (Evidence("status", f"health: {health}, sync: {sync}", ref),)
    step = f"Correct what the message names, and sync again: {kubectl('describe', ref)}"
    if errors := [one for one in status.get("conditions") or () if one.get("type", "").endswith("Error")]:
        return Finding(ref, f"{errors[0]['type']}: {shorten(errors[0].get('message', ''), 400)}", step, evidence)
    if operation.get("phase") in ("Failed", "Error"):
        results = (operation.get("syncResult") or {}).get("resources") or ()
        failed = [one for one in results if one.get("status") == "SyncFailed" or one.get("hookPhase") == "Failed"]
        evidence += tuple(_about(one, one.get("message", "")) for one in failed[:3])
        cause = f"its last sync has failed: {shorten(operation.get('message', ''), 400)}"
        is_over = (health, sync) == ("Healthy", "Synced")
        return Finding(ref, cause, step, evidence, severity="info" if is_over else "error")
    if health != "Degraded":
        return None
    resources = status.get("resources") or ()
    degraded = [one for one in resources if _state(one, "health") == "Degraded"]
    evidence += tuple(_about(one, one["health"].get("message") or "Degraded") for one in degraded[:3])
    step = "Ask why about its workloads, in the cluster and namespace of its destination."
    suspects = tuple(map(_reference, degraded or resources))
    return Finding(ref, "the Application is Degraded", step, evidence, depends_on=suspects)


def _state(status: JSONObject, aspect: str) -> str:
    return str((status.get(aspect) or {}).get("status", "Unknown"))


def _reference(resource: JSONObject) -> ObjectRef:
    return ObjectRef(resource["kind"], resource.get("namespace", ""), resource["name"], resource.get("group", ""))


def _about(resource: JSONObject, message: str) -> Evidence:
    return Evidence("status", f"{_reference(resource)}: {shorten(message)}", _reference(resource))
