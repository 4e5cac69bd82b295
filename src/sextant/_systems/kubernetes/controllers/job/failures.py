"""A Job's pod failure policy, backoff and limits, as pure functions."""

from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._systems.kubernetes.controllers import pods
from sextant._systems.kubernetes.controllers.job.accounting import PodCounters, is_failed

type Pods = list[JSONObject]

BACKOFF_SECONDS = 10.0
BACKOFF_MAXIMUM = 600.0


@dataclass(frozen=True, slots=True)
class FinishedCondition:
    """The condition with which a Job finishes: a reason, a message and whether it is a success or a failure."""

    reason: str
    message: str
    is_success: bool = False


@dataclass(frozen=True, slots=True)
class MatchingRule:
    """The failure policy rule that matches a failed pod, with a message."""

    action: str
    message: str


@dataclass(slots=True)
class PolicyOutcome:
    """The result of applying the pod failure policy: whether the Job fails, and which failures are ignored."""

    ending: FinishedCondition | None = None
    ignored: set[str] = field(default_factory=set)


def apply_policy(job: JSONObject, owned: Pods) -> PolicyOutcome:
    """Apply the Job's pod failure policy to its failed pods. For each pod, the first matching rule decides."""
    outcome = PolicyOutcome()
    for pod in owned if job["spec"].get("podFailurePolicy") else ():
        rule = matching_rule(job, pod) if is_failed(job, pod) else None
        if rule is None:
            continue
        if rule.action == "FailJob" and outcome.ending is None:
            outcome.ending = FinishedCondition("PodFailurePolicy", rule.message)
        elif rule.action == "Ignore":
            outcome.ignored.add(pod["metadata"]["uid"])
    return outcome


def matching_rule(job: JSONObject, pod: JSONObject) -> MatchingRule | None:
    """The first rule of the job's failure policy that a failed pod matches."""
    place = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
    for position, rule in enumerate((job["spec"].get("podFailurePolicy") or {}).get("rules") or ()):
        because = _match(rule, pod, place)
        if because:
            return MatchingRule(rule["action"], f"{because} matching {rule['action']} rule at index {position}")
    return None


def ending_of(job: JSONObject, active: Pods, counters: PodCounters, now: float) -> FinishedCondition | None:
    """Return the Job's failure condition if it exceeded ``backoffLimit`` or its active deadline, otherwise None."""
    spec = job["spec"]
    limit = spec.get("backoffLimit", 6)
    if counters.total_failed > limit or _restarts_exceed(job, active, limit):
        return FinishedCondition("BackoffLimitExceeded", "Job has reached the specified backoff limit")
    if seconds_to_deadline(job, now) == 0:
        return FinishedCondition("DeadlineExceeded", "Job was active longer than specified deadline")
    return None


def seconds_to_deadline(job: JSONObject, now: float) -> float | None:
    """Return the seconds left until ``activeDeadlineSeconds`` expires, or None if no deadline applies."""
    seconds = job["spec"].get("activeDeadlineSeconds")
    start = (job.get("status") or {}).get("startTime")
    if seconds is None or start is None or job["spec"].get("suspend"):
        return None
    return max(0.0, parse_rfc3339(start) + float(seconds) - now)


def backoff_left(job: JSONObject, owned: Pods, now: float) -> float:
    """Return the remaining backoff in seconds before failed pods are replaced.

    The delay doubles with each failure since the last success.
    """
    success = max((finished_at(pod) for pod in owned if pods.phase(pod) == "Succeeded"), default=0.0)
    failures = [finished_at(pod) for pod in owned if is_failed(job, pod) and finished_at(pod) > success]
    return max(0.0, max(failures) + delay_after(len(failures)) - now) if failures else 0.0


def delay_after(failures: int) -> float:
    """Return the backoff delay after this many consecutive failures."""
    return min(BACKOFF_SECONDS * 2.0 ** min(failures - 1, 30), BACKOFF_MAXIMUM)


def _restarts_exceed(job: JSONObject, active: Pods, limit: int) -> bool:
    """Whether container restarts under ``restartPolicy: OnFailure`` have reached the Job's backoff limit."""
    if job["spec"]["template"]["spec"].get("restartPolicy") != "OnFailure":
        return False
    total = sum(
        status.get("restartCount", 0)
        for pod in active
        for key in ("initContainerStatuses", "containerStatuses")
        for status in (pod.get("status") or {}).get(key) or ()
    )
    return bool(total > 0 if limit == 0 else total >= limit)


def finished_at(pod: JSONObject) -> float:
    """Return the Unix time at which a pod finished, which is when its last container terminated.

    The fallbacks are, in order, the time it became unready, its deletion time and its creation time.
    """
    status, metadata = pod.get("status") or {}, pod["metadata"]
    containers = status.get("containerStatuses") or ()
    ends = [(container.get("state") or {}).get("terminated", {}).get("finishedAt") for container in containers]
    if ends and all(ends):
        return max(parse_rfc3339(end) for end in ends)
    ready = pods.ready_condition(pod)
    if ready is not None and ready["status"] == "False" and ready.get("lastTransitionTime"):
        return parse_rfc3339(ready["lastTransitionTime"])
    if metadata.get("deletionTimestamp"):
        grace = float(metadata.get("deletionGracePeriodSeconds") or 0)
        return parse_rfc3339(metadata["deletionTimestamp"]) - grace
    return parse_rfc3339(metadata["creationTimestamp"])


def _match(rule: JSONObject, pod: JSONObject, place: str) -> str:
    """Return a message that says how a pod failure policy rule matches the pod, or "" if it does not match.

    ``place`` is the pod's ``namespace/name``, for the message.
    """
    status = pod.get("status") or {}
    if codes := rule.get("onExitCodes"):
        for container, code in _exit_codes(status):
            if _code_matches(codes, container, code):
                return f"Container {container} for pod {place} failed with exit code {code}"
        return ""
    for condition in status.get("conditions") or ():
        for pattern in rule.get("onPodConditions") or ():
            if (condition["type"], condition["status"]) == (pattern["type"], pattern.get("status", "True")):
                return f"Pod {place} has condition {condition['type']}"
    return ""


def _exit_codes(status: JSONObject) -> list[tuple[str, int]]:
    return [
        (container["name"], int(code))
        for key in ("containerStatuses", "initContainerStatuses")
        for container in status.get(key) or ()
        if (code := (container.get("state") or {}).get("terminated", {}).get("exitCode")) is not None
    ]


def _code_matches(pattern: JSONObject, container: str, code: int) -> bool:
    if pattern.get("containerName") not in {None, container} or code == 0:
        return False
    return bool((code in pattern["values"]) == (pattern["operator"] == "In"))
