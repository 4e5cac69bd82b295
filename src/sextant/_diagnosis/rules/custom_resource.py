"""A custom resource reports that it is not ready, or that it has failed."""

from collections.abc import Iterator

from sextant._diagnosis.findings import Finding, ObjectRef
from sextant._diagnosis.snapshot import Snapshot
from sextant._diagnosis.wording import from_condition, kubectl, shorten
from sextant.api._workloads.rollout import condition
from sextant.apimachinery import meta
from sextant.foundation.jsonio import JSONObject

_GRACE_SECONDS = 20
_FAILING = (("Ready", "False"), ("Available", "False"), ("Degraded", "True"), ("Stalled", "True"))


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for obj in (found for kind, objects in snapshot.objects.items() if "." in kind for found in objects):
        status = obj.get("status")
        conditions = status.get("conditions") if isinstance(status, dict) else None
        if not isinstance(conditions, list) or not all(isinstance(entry, dict) for entry in conditions):
            continue
        failed = condition(obj, "Succeeded", "False")
        if failed and not any(condition(part, "Succeeded", "False") for part in snapshot.owned_by(obj)):
            yield _failed_run(obj, failed)
        failing = next(filter(None, (condition(obj, *state) for state in _FAILING)), None)
        if failing and snapshot.age(failing.get("lastTransitionTime") or meta.creation_timestamp(obj)) > _GRACE_SECONDS:
            ref = ObjectRef.of(obj)
            cause = f"the {ref.kind} is not ready: {shorten(str(failing.get('message') or failing.get('reason')))}"
            step = f"See its events and its operator's log: {kubectl('describe', ref)}"
            yield Finding(ref, cause, step, (from_condition(obj, failing),), severity="warning", depends_on=(ref,))


def _failed_run(obj: JSONObject, failed: JSONObject) -> Finding:
    """Report a run that has ended, such as a PipelineRun. It is history, so it shows only when it is asked about."""
    ref = ObjectRef.of(obj)
    cause = f"the {ref.kind} has failed: {shorten(str(failed.get('message') or failed.get('reason')))}"
    step = f"Read its events and the logs of its pods, then start a new run: {kubectl('describe', ref)}"
    return Finding(ref, cause, step, (from_condition(obj, failed),), severity="info", depends_on=(ref,))
