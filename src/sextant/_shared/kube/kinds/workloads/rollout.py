"""Diagnoses a rollout from the status of a workload and its pods: whether it is complete, or what blocks it. No I/O."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.workloads.references import BUILT_IN_GROUPS, group_of

AWAITED_KINDS = ("Deployment", "StatefulSet", "DaemonSet", "Job", "Pod")
IMAGE_MISSING = ("ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull")
"""Reasons that a pod keeps until its node tries again, also if the image has been loaded since."""
_FATAL_REASONS = frozenset(
    {*IMAGE_MISSING, "CreateContainerConfigError", "CreateContainerError", "InvalidImageName", "RunContainerError"}
)


@dataclass(frozen=True, slots=True)
class Problem:
    """Why a workload is not ready.

    ``exits`` counts the container's crashes; ``is_fatal`` means waiting will not help.
    """

    text: str
    pod: JSONObject | None = None
    container: str = ""
    exits: int = 0
    is_fatal: bool = False


def is_awaited(obj: JSONObject) -> bool:
    """Whether the object has a rollout to wait for. Another group's kind of the same name, such as Job, has none."""
    return obj["kind"] in AWAITED_KINDS and group_of(obj) in ("", BUILT_IN_GROUPS[obj["kind"]])


def is_rolled_out(obj: JSONObject) -> bool:
    """Whether there is nothing left to wait for. A Job must be complete, and a Pod ready.

    For the others this is ``kubectl rollout status``, which here also waits for surplus pods to go and for a
    StatefulSet's ``minReadySeconds``. With the strategy OnDelete, which kubectl refuses, no pod needs to be updated.
    """
    if obj["kind"] in AWAITED_KINDS and not is_awaited(obj):
        return True
    spec = obj["spec"]
    status = obj.get("status") or {}
    if obj["kind"] == "Job":
        return bool(spec.get("suspend") or condition(obj, "Complete", "True"))
    if obj["kind"] == "Pod":
        return status.get("phase") == "Succeeded" or bool(condition(obj, "Ready", "True"))
    if status.get("observedGeneration", 0) < obj["metadata"].get("generation", 0):
        return False
    if obj["kind"] == "DaemonSet":
        wanted = status.get("desiredNumberScheduled", 0)
        updated = status.get("updatedNumberScheduled", 0)
        is_available = status.get("numberAvailable", 0) >= wanted
    else:
        wanted = spec.get("replicas", 1)
        updated = status.get("updatedReplicas", 0)
        is_available = status.get("availableReplicas", 0) == status.get("replicas", 0) == wanted
    strategy = spec.get("updateStrategy") or {}
    partition = (strategy.get("rollingUpdate") or {}).get("partition") or 0
    return bool(is_available and (strategy.get("type") == "OnDelete" or updated >= wanted - partition))


def find_problem(obj: JSONObject, pods: Sequence[JSONObject]) -> Problem:
    """Return the most serious reason why the workload ``obj`` is not rolled out.

    ``pods`` are those of its newest revision.
    """
    problems = [problem for pod in pods for problem in _pod_problems(pod)]
    if obj["kind"] == "Job":  # its own backoffLimit says how often it may crash
        failed = condition(obj, "Failed", "True")
        problems = [replace(problem, exits=0, is_fatal=problem.is_fatal or bool(failed)) for problem in problems]
        problems += [Problem(failed.get("message", "the Job has failed"), is_fatal=True)] if failed else []
    if refused := condition(obj, "ReplicaFailure", "True"):
        problems.append(Problem(refused.get("message", "its pods are refused")))
    return max(problems, key=lambda problem: (problem.is_fatal, problem.exits), default=Problem("starting"))


def has_missed_image(pod: JSONObject) -> bool:
    """Whether the node's last attempt to get one of the pod's images has failed."""
    kinds = ("initContainerStatuses", "containerStatuses")
    states = (one.get("state") or {} for kind in kinds for one in (pod.get("status") or {}).get(kind) or ())
    return any((state.get("waiting") or {}).get("reason") in IMAGE_MISSING for state in states)


def _pod_problems(pod: JSONObject) -> list[Problem]:
    if unscheduled := condition(pod, "PodScheduled", "False"):
        return [Problem(f"not scheduled: {unscheduled.get('message', '')}", pod)]
    status, problems = pod.get("status") or {}, []
    for kind in ("initContainerStatuses", "containerStatuses"):
        may_finish = kind == "initContainerStatuses" or pod["spec"].get("restartPolicy", "Always") != "Always"
        problems += [_container_problem(pod, container, may_finish=may_finish) for container in status.get(kind) or ()]
    if status.get("phase") == "Failed":
        problems.append(Problem(status.get("message") or "the pod has failed", pod))
    is_final = status.get("phase") == "Failed" and not pod["metadata"].get("ownerReferences")
    return [replace(problem, is_fatal=True) if is_final else problem for problem in problems if problem]


def _container_problem(pod: JSONObject, status: JSONObject, *, may_finish: bool) -> Problem | None:
    name, state = status["name"], status.get("state") or {}
    waiting, previous = state.get("waiting") or {}, (status.get("lastState") or {}).get("terminated")
    if waiting.get("reason") in _FATAL_REASONS:
        return Problem(f"container {name}: {waiting['reason']}: {waiting.get('message', '')}", pod, name, is_fatal=True)
    ended = state.get("terminated") or (None if status.get("ready") and "running" in state else previous)
    if ended and (ended.get("exitCode") or not (may_finish or status.get("ready"))):
        cause = {"OOMKilled": "ran out of memory", "StartError": f"could not start: {ended.get('message', '')}"}
        text = cause.get(ended.get("reason", ""), f"exited with code {ended.get('exitCode', 0)}")
        if "running" in state:  # it has crashed before, and may yet succeed
            return Problem(f"container {name} was restarted after it {text}", pod, name)
        return Problem(f"container {name} {text}", pod, name, exits=status.get("restartCount", 0) + 1)
    if "running" in state and not status.get("ready"):
        return Problem(f"container {name} runs but is not ready", pod, name)
    if waiting.get("reason") == "ContainerCreating":
        return Problem(f"container {name} is being created from {status.get('image', 'its image')}", pod, name)
    return None


def condition(obj: JSONObject, kind: str, status: str) -> JSONObject | None:
    """Return the object's condition of type ``kind`` if it has the given status."""
    conditions = (obj.get("status") or {}).get("conditions") or ()
    return next((item for item in conditions if item.get("type") == kind and item.get("status") == status), None)
