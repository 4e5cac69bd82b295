"""Pure functions that count each of a Job's terminated pods exactly once."""

from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.controllers import pods

type Pods = list[JSONObject]

FINALIZER = "batch.kubernetes.io/job-tracking"


@dataclass(slots=True)
class PodCounters:
    """A Job's succeeded and failed counters, and its uncounted terminated pods."""

    succeeded: int = 0
    failed: int = 0
    uncounted_succeeded: list[str] = field(default_factory=list)
    uncounted_failed: list[str] = field(default_factory=list)
    newly_succeeded: Pods = field(default_factory=list)
    newly_failed: Pods = field(default_factory=list)

    @property
    def total_succeeded(self) -> int:
        return self.succeeded + len(self.uncounted_succeeded)

    @property
    def total_failed(self) -> int:
        return self.failed + len(self.uncounted_failed)

    @property
    def is_settled(self) -> bool:
        return not self.uncounted_succeeded and not self.uncounted_failed

    def status_fields(self) -> JSONObject:
        uncounted: JSONObject = {}
        if self.uncounted_succeeded:
            uncounted["succeeded"] = self.uncounted_succeeded
        if self.uncounted_failed:
            uncounted["failed"] = self.uncounted_failed
        counts = {"succeeded": self.succeeded, "failed": self.failed}
        return {**{key: value for key, value in counts.items() if value}, "uncountedTerminatedPods": uncounted}


def has_finalizer(pod: JSONObject) -> bool:
    return FINALIZER in (pod["metadata"].get("finalizers") or ())


def replaces_only_ended(job: JSONObject) -> bool:
    """Whether a terminating pod is replaced only after it has fully terminated."""
    return job["spec"].get("podReplacementPolicy") == "Failed" or "podFailurePolicy" in job["spec"]


def is_failed(job: JSONObject, pod: JSONObject) -> bool:
    """Whether a pod counts as failed. A terminating pod does, unless only terminated pods may be replaced."""
    if pods.phase(pod) == "Failed":
        return True
    return not replaces_only_ended(job) and pods.is_terminating(pod) and pods.phase(pod) != "Succeeded"


def update_counters(job: JSONObject, owned: Pods, ignored: set[str]) -> PodCounters:
    """Return the Job's succeeded and failed counters, updated from its pods (``owned``).

    Uncounted pods whose tracking finalizer is gone are added to the counters, and terminated pods that still have it
    are recorded as uncounted. ``ignored`` are the UIDs of failed pods that must not be counted.
    """
    status = job.get("status") or {}
    uncounted = status.get("uncountedTerminatedPods") or {}
    by_uid = {pod["metadata"]["uid"]: pod for pod in owned}

    def is_pending(uid: str) -> bool:
        return uid in by_uid and has_finalizer(by_uid[uid])

    counters = PodCounters(status.get("succeeded") or 0, status.get("failed") or 0)
    for uid in uncounted.get("succeeded") or ():
        if is_pending(uid):
            counters.uncounted_succeeded.append(uid)
        else:
            counters.succeeded += 1
    for uid in uncounted.get("failed") or ():
        if is_pending(uid):
            counters.uncounted_failed.append(uid)
        else:
            counters.failed += 1
    _note_ended(job, owned, ignored, counters)
    return counters


def _note_ended(job: JSONObject, owned: Pods, ignored: set[str], counters: PodCounters) -> None:
    known = {*counters.uncounted_succeeded, *counters.uncounted_failed}
    for pod in owned:
        uid = pod["metadata"]["uid"]
        if not has_finalizer(pod) or uid in known:
            continue
        if pods.phase(pod) == "Succeeded":
            counters.newly_succeeded.append(pod)
            counters.uncounted_succeeded.append(uid)
        elif is_failed(job, pod) and uid not in ignored:
            counters.newly_failed.append(pod)
            counters.uncounted_failed.append(uid)
