"""Computes the status of a facade from the pods of the service's containers. No I/O.

Two sources tell of a run, and each lags a little: the engine's annotation of the pod, and the pod's phase from the
node. A new pod even begins with the annotation of the container's former run. So a run counts as ready, or as over,
only when both say so.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from sextant.api._containers import ContainerState, is_engine_pod, state_of
from sextant.apimachinery import meta
from sextant.controllers import conditions, pods
from sextant.foundation.jsonio import JSONObject

_OUTCOMES = ("Complete", "Failed")


@dataclass(frozen=True, slots=True)
class Run:
    """The latest run of a container, or the placeholder of one that has no pod on the node."""

    pod: JSONObject
    state: ContainerState

    @property
    def is_placeholder(self) -> bool:
        return not self.pod["spec"].get("nodeName")

    @property
    def created(self) -> float:
        return meta.parse_rfc3339(self.pod["metadata"]["creationTimestamp"])

    @property
    def is_ready(self) -> bool:
        is_healthy = self.state.health == "healthy" or not self.state.health_check
        return self.state.status == "running" and is_healthy and pods.phase(self.pod) == "Running"

    @property
    def is_over(self) -> bool:
        """Whether it has ended or could not start, and its restart policy has given up."""
        has_failed_to_start = self.state.status == "created" and bool(self.state.error)
        has_ended = self.state.status in ("exited", "dead") or has_failed_to_start
        return has_ended and (self.is_placeholder or pods.is_finished(self.pod))

    @property
    def has_succeeded(self) -> bool:
        is_clean = self.state.exit_code == 0 and not self.state.error and not self.state.is_lost
        return self.is_over and is_clean and pods.phase(self.pod) != "Failed"


def latest_runs(found: Iterable[JSONObject]) -> list[Run]:
    """Return the latest run of each replica. The pod of a replaced container stays for a moment beside the new one."""
    runs = []
    for pod in found:
        state = state_of(pod)
        if is_engine_pod(pod) and state and not state.is_earlier_run and not meta.deletion_timestamp(pod):
            runs.append(Run(pod, state))
    # Times are in whole seconds. Of two pods with one time, the later has not got as far.
    runs.sort(key=lambda run: (run.created, not run.is_placeholder, not pods.is_finished(run.pod), not run.is_ready))
    return list({run.state.number: run for run in runs}.values())


def deployment_status(deployment: JSONObject, runs: Sequence[Run], now: float) -> tuple[JSONObject, float]:
    """Return the status, and the seconds until the progress deadline passes, or 0 if none is ahead."""
    wanted, ready = deployment["spec"]["replicas"], sum(run.is_ready for run in runs)
    found = (deployment.get("status") or {}).get("conditions")
    message = f"{ready} of {wanted} containers are ready."
    if ready == wanted:
        available = conditions.make("Available", "True", "MinimumReplicasAvailable", message, now)
    else:
        available = conditions.make("Available", "False", "MinimumReplicasUnavailable", message, now)
    found = conditions.with_condition(found, available)
    seconds_left = 0.0
    if ready == wanted:
        progress = "True", "NewReplicaSetAvailable"
    else:
        seconds_left = max(0.0, _deadline(deployment, found, runs) - now)
        progress = ("True", "ReplicaSetUpdated") if seconds_left else ("False", "ProgressDeadlineExceeded")
    status = {
        "observedGeneration": deployment["metadata"]["generation"],
        "replicas": len(runs),
        "updatedReplicas": len(runs),
        "readyReplicas": ready,
        "availableReplicas": ready,
        "unavailableReplicas": wanted - ready,
        "conditions": conditions.with_condition(found, conditions.make("Progressing", *progress, message, now)),
    }
    return status, seconds_left


def _deadline(deployment: JSONObject, found: conditions.Conditions, runs: Sequence[Run]) -> float:
    """Return when a wait for the containers fails. A start by the user renews that, but one by a policy does not."""
    available = conditions.find(found, "Available")
    assert available is not None
    starts = [run.created for run in runs if not run.state.restart_count]
    since = max([meta.parse_rfc3339(available["lastTransitionTime"]), *starts])
    return since + float(deployment["spec"]["progressDeadlineSeconds"])


def job_status(job: JSONObject, runs: Sequence[Run], now: float) -> JSONObject:
    succeeded = sum(run.has_succeeded for run in runs)
    failed = sum(run.is_over for run in runs) - succeeded
    status: JSONObject = {
        "active": sum(not run.is_over and not run.is_placeholder for run in runs),
        "ready": sum(run.is_ready for run in runs),
        "succeeded": succeeded,
        "failed": failed,
    }
    began = [run.created for run in runs if run.is_over or not run.is_placeholder]
    if start := (job.get("status") or {}).get("startTime") or (began and meta.rfc3339(min(began))):
        status["startTime"] = start
    if succeeded == job["spec"]["completions"]:
        outcome = "CompletionsReached", "All containers have exited with 0."
        status["conditions"] = [
            conditions.make(one, "True", *outcome, now) for one in ("SuccessCriteriaMet", "Complete")
        ]
        status["completionTime"] = max([status["startTime"], *(run.state.finished_at for run in runs)])
    elif succeeded + failed == job["spec"]["completions"]:
        outcome = "BackoffLimitExceeded", "A container has failed, and is not started again."
        status["conditions"] = [conditions.make(one, "True", *outcome, now) for one in ("FailureTarget", "Failed")]
    return status


def outcome_of(status: JSONObject) -> str:
    """Return the type of a finished Job's last condition, or "" if it has not finished."""
    return next((one for one in _OUTCOMES if conditions.is_true(status.get("conditions"), one)), "")


def needs_new_job(old: JSONObject, new: JSONObject) -> bool:
    """Whether the ``new`` status takes back a result of the ``old`` one, which the API server allows no Job."""
    has_fewer = any(new.get(counter, 0) < old.get(counter, 0) for counter in ("succeeded", "failed"))
    return has_fewer or outcome_of(old) not in ("", outcome_of(new))


def comparable(status: JSONObject) -> JSONObject:
    """Return a status without the empty fields that the API server drops or adds."""
    shown = [{key: value for key, value in one.items() if value} for one in status.get("conditions") or ()]
    return {key: value for key, value in (status | {"conditions": shown}).items() if value}
