"""Pure decision functions of the Job controller: completion, pods to create and delete, and the status."""

from copy import deepcopy

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339, rfc3339
from sextant._shared.kube.client.resources import JOBS
from sextant._systems.kubernetes.controllers import conditions, pods
from sextant._systems.kubernetes.controllers.job import indexes
from sextant._systems.kubernetes.controllers.job.accounting import FINALIZER, PodCounters, replaces_only_ended
from sextant._systems.kubernetes.controllers.job.failures import FinishedCondition
from sextant._systems.kubernetes.controllers.job.perindex import is_per_index
from sextant._systems.kubernetes.controllers.ownership import controller_reference

type Pods = list[JSONObject]

MAX_GENERATED_PREFIX = 58
COMPLETIONS_REACHED = FinishedCondition(
    "CompletionsReached", "Reached expected number of succeeded pods", is_success=True
)


def is_finished(job: JSONObject) -> bool:
    found = (job.get("status") or {}).get("conditions")
    return conditions.is_true(found, "Complete") or conditions.is_true(found, "Failed")


def is_indexed(job: JSONObject) -> bool:
    return bool(job["spec"].get("completionMode") == "Indexed")


def completed_indexes(job: JSONObject, newly_succeeded: Pods) -> set[int]:
    """Return the succeeded indexes, including those that succeeded in this sync."""
    limit = job["spec"].get("completions") or 0
    known = indexes.parse((job.get("status") or {}).get("completedIndexes", ""))
    fresh = {index for pod in newly_succeeded if (index := indexes.index_of(pod)) is not None}
    return {index for index in known | fresh if index < limit}


def is_complete(job: JSONObject, active: Pods, counters: PodCounters, done: set[int]) -> bool:
    """Whether the Job has enough successful pods or completed indexes to be complete.

    ``active`` are its active pods, and ``done`` its succeeded completion indexes.
    """
    completions = job["spec"].get("completions")
    if is_indexed(job):
        return len(done) >= (completions or 0)
    if completions is None:
        # A work queue: one pod that succeeded has found it empty; the others finish what they have.
        return counters.total_succeeded > 0 and not active
    return bool(counters.total_succeeded >= completions)


def wanted_active(job: JSONObject, active: Pods, counters: PodCounters, done: set[int]) -> int:
    """Return the desired number of active pods, given the Job's parallelism and remaining completions.

    ``active`` are its active pods, and ``done`` its succeeded completion indexes.
    """
    spec = job["spec"]
    parallelism: int = spec.get("parallelism", 1)
    completions = spec.get("completions")
    if spec.get("suspend"):
        return 0
    if completions is None:
        return min(len(active), parallelism) if counters.total_succeeded > 0 else parallelism
    succeeded = len(done) if is_indexed(job) else counters.total_succeeded
    return min(parallelism, max(0, int(completions) - succeeded))


def replaceable(job: JSONObject, terminating: int, shortage: int) -> int:
    """Return how many of a Job's missing pods (``shortage``) may be created now.

    The number of ``terminating`` pods is subtracted if the Job replaces only fully terminated pods.
    """
    if replaces_only_ended(job):
        return max(0, shortage - terminating)
    return shortage


def surplus(job: JSONObject, active: Pods, wanted: int, now: float, done: set[int]) -> Pods:
    """Return the ``active`` pods of a Job to delete, so that at most ``wanted`` remain.

    Pods whose completion index is a duplicate or in ``done`` come first, then the rest in the usual deletion order.
    """
    doomed: Pods = []
    rest = active
    if is_indexed(job):
        seen: set[int] = set()
        rest = []
        for pod in sorted(active, key=lambda pod: pod["metadata"]["creationTimestamp"]):
            index = indexes.index_of(pod)
            if index is None or index in seen or index in done or index >= (job["spec"].get("completions") or 0):
                doomed.append(pod)
            else:
                seen.add(index)
                rest.append(pod)
    excess = max(0, len(rest) - wanted)
    return doomed + pods.rank_for_deletion(rest, {}, now)[:excess]


def free_indexes(job: JSONObject, owned: Pods, settled: set[int], count: int) -> list[int]:
    """Return the lowest ``count`` completion indexes of a Job that need a new pod.

    Indexes that are finished (``settled``), or that still have a pod among ``owned``, are skipped.
    """
    waits_for_ended = replaces_only_ended(job)
    present = {
        index
        for pod in owned
        if (pods.is_active(pod) or (waits_for_ended and pods.is_terminating(pod) and not pods.is_finished(pod)))
        and (index := indexes.index_of(pod)) is not None
    }
    return indexes.missing(job["spec"].get("completions") or 0, settled | present, count)


def make_pod(job: JSONObject, index: int | None, counts: dict[str, str] | None = None) -> JSONObject:
    """Build a pod for a Job. ``index`` is its completion index, or None if the Job is not Indexed.

    ``counts`` are the annotations that record how often that index has failed.
    """
    metadata = job["metadata"]
    suffix = "-" if index is None else f"-{index}-"
    # The server cuts long names from behind, where the index stands.
    prefix = metadata["name"][: MAX_GENERATED_PREFIX - len(suffix)] + suffix
    pod = pods.pod_from_template(
        job["spec"]["template"], controller_reference(job, JOBS), metadata["namespace"], prefix=prefix
    )
    pod["metadata"].setdefault("finalizers", []).append(FINALIZER)
    if index is not None:
        _give_index(pod, metadata["name"], index)
        pod["metadata"]["annotations"] |= counts or {}
    return pod


def _give_index(pod: JSONObject, job_name: str, index: int) -> None:
    for key in ("annotations", "labels"):
        pod["metadata"].setdefault(key, {})[indexes.ANNOTATION] = str(index)
    pod["spec"]["hostname"] = f"{job_name}-{index}"
    source = {"fieldRef": {"fieldPath": f"metadata.labels['{indexes.ANNOTATION}']"}}
    for container in [*pod["spec"].get("initContainers", []), *pod["spec"]["containers"]]:
        names = {entry["name"] for entry in container.get("env") or ()}
        if "JOB_COMPLETION_INDEX" not in names:
            variable = {"name": "JOB_COMPLETION_INDEX", "valueFrom": deepcopy(source)}
            container["env"] = [*(container.get("env") or ()), variable]


def next_status(
    job: JSONObject, owned: Pods, counters: PodCounters, done: set[int], now: float, failed: set[int] | None = None
) -> JSONObject:
    """Compute a Job's status from its pods (``owned``) and counters. The conditions are left unchanged.

    ``done`` and ``failed`` are the succeeded and failed completion indexes.
    """
    old = job.get("status") or {}
    active = [pod for pod in owned if pods.is_active(pod)]
    terminating = sum(pods.is_terminating(pod) and not pods.is_finished(pod) for pod in owned)
    status: JSONObject = {key: old[key] for key in ("conditions", "startTime", "completionTime") if key in old}
    status |= counters.status_fields()
    if active:
        status["active"] = len(active)
    status["ready"] = sum(pods.is_ready(pod) for pod in active)
    status["terminating"] = terminating
    if is_indexed(job):
        status.pop("succeeded", None)  # indexes are counted, not pods
        status |= {"succeeded": len(done), "completedIndexes": indexes.render(done)} if done else {}
    if is_per_index(job):
        status["failedIndexes"] = indexes.render(failed or set())
    if job["spec"].get("suspend"):
        status.pop("startTime", None)
    elif "startTime" not in status:
        status["startTime"] = rfc3339(now)
    return status


def with_suspension(job: JSONObject, status: JSONObject, now: float) -> JSONObject:
    """Return the status with the Suspended condition updated if the Job was suspended or resumed."""
    found = status.get("conditions")
    is_suspended = bool(job["spec"].get("suspend"))
    was_suspended = conditions.is_true(found, "Suspended")
    if is_suspended == was_suspended:
        return status
    if is_suspended:
        fresh = conditions.make("Suspended", "True", "JobSuspended", "Job suspended", now)
    else:
        fresh = conditions.make("Suspended", "False", "JobResumed", "Job resumed", now)
    return {**status, "conditions": conditions.with_condition(found, _probed(fresh))}


def with_ending(status: JSONObject, ending: FinishedCondition, *, is_over: bool, now: float) -> JSONObject:
    """Return a Job's status with the SuccessCriteriaMet or FailureTarget condition for the outcome ``ending``.

    With ``is_over``, which means that all pods are gone, the Complete or Failed condition is added too.
    """
    found = status.get("conditions")
    first, last = ("SuccessCriteriaMet", "Complete") if ending.is_success else ("FailureTarget", "Failed")
    reason, message = ending.reason, ending.message
    if conditions.find(found, first) is None:
        found = conditions.with_condition(found, _probed(conditions.make(first, "True", reason, message, now)))
    if is_over:
        found = conditions.with_condition(found, _probed(conditions.make(last, "True", reason, message, now)))
        # A finished job needs a start time, even one that was suspended, and cannot complete before it.
        status = {"startTime": rfc3339(now), **status}
        if ending.is_success:
            status["completionTime"] = rfc3339(max(now, parse_rfc3339(status["startTime"])))
    return {**status, "conditions": found}


def noted_ending(job: JSONObject) -> FinishedCondition | None:
    """Return the Job's outcome as recorded in its SuccessCriteriaMet or FailureTarget condition, or None.

    Once recorded, the outcome is final.
    """
    found = (job.get("status") or {}).get("conditions")
    for kind in ("SuccessCriteriaMet", "FailureTarget"):
        condition = conditions.find(found, kind)
        if condition is not None and condition["status"] == "True":
            reason, message = condition.get("reason", ""), condition.get("message", "")
            return FinishedCondition(reason, message, is_success=kind == "SuccessCriteriaMet")
    return None


def _probed(condition: JSONObject) -> JSONObject:
    return {**condition, "lastProbeTime": condition["lastTransitionTime"]}
