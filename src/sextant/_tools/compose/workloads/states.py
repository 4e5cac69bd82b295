"""What the pods of a workload mean in Docker's terms: whether it has started, its health, and its dependencies. No I/O.

Unlike in a rollout of ``dev``, an exit is no failure here, and no port is asked.
"""

from collections.abc import Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.docker_annotations import listed_names
from sextant._shared.kube.kinds.projects import (
    DEPENDS_ON_ANNOTATION,
    OPTIONAL_ANNOTATION,
    RESTARTS_WITH_ANNOTATION,
    Health,
    ProjectService,
    Replica,
    State,
    wanted_replicas,
)
from sextant._shared.kube.kinds.workloads.rollout import IMAGE_MISSING, condition, find_problem
from sextant._tools.compose.backend import Dependencies, Status
from sextant._tools.project.errors import DevError


def dependencies_of(workload: JSONObject, service_names: Mapping[str, str]) -> Dependencies:
    """Return a workload's ``depends_on``. ``service_names`` has the services by the names of their workloads."""
    optional = listed_names(workload, OPTIONAL_ANNOTATION)
    followed = listed_names(workload, RESTARTS_WITH_ANNOTATION)
    dependencies = {}
    for entry in listed_names(workload, DEPENDS_ON_ANNOTATION):
        name, _, wanted = entry.partition("=")
        details = {"condition": wanted, "restart": name in followed, "required": name not in optional}
        dependencies[service_names.get(name, name)] = details
    return dependencies


def statuses_of(service: ProjectService) -> list[Status]:
    """Return what conditions are judged by. Raise ``DevError`` if a container cannot start."""
    workload = service.workload
    replicas = service.current_replicas
    if not has_started(service):
        return [Status(service.name, State.CREATED, health=Health.STARTING)]
    if workload["kind"] == "Job" and replicas and not condition(workload, "Failed", "True"):
        if condition(workload, "Complete", "True"):  # its failed attempts no longer count
            return [Status(replicas[-1].name, State.EXITED)]
        running = [_status(replica) for replica in replicas if replica.state is not State.EXITED]
        return running or [Status(replicas[-1].name, State.RESTARTING, health=Health.STARTING)]  # it may yet retry
    return list(map(_status, replicas))


def _status(replica: Replica) -> Status:
    is_ready = bool(condition(replica.pod, "Ready", "True"))
    if "readinessProbe" not in replica.pod["spec"]["containers"][0]:
        is_early = replica.state is State.RUNNING and not is_ready
        return Status(replica.name, State.CREATED if is_early else replica.state, replica.exit_code or 0)
    if replica.health is Health.UNHEALTHY or replica.state is State.RESTARTING:
        health = Health.UNHEALTHY
    else:
        health = Health.HEALTHY if is_ready else Health.STARTING
    return Status(replica.name, replica.state, replica.exit_code or 0, health)


def has_started(service: ProjectService) -> bool:
    """Whether each container that the service should have has run. Raise ``DevError`` if one cannot."""
    workload = service.workload
    replicas = service.current_replicas
    if refused := condition(workload, "ReplicaFailure", "True"):
        raise DevError(f"{service.name} cannot start: {refused.get('message')}")
    for replica in replicas:
        problem = find_problem(workload, [replica.pod])
        may_recover = replica.state is State.RESTARTING and _waiting_reason(replica) in IMAGE_MISSING
        if (_is_pending(replica) and problem.is_fatal and not may_recover) or _has_start_error(replica):
            raise DevError(f"{replica.name} cannot start: {problem.text}")
    return len(replicas) >= wanted_replicas(workload) and not any(map(_is_pending, replicas))


def _is_pending(replica: Replica) -> bool:
    """Whether the node has yet to create its container: the first, or another, as after a restore."""
    is_replaced = replica.state is State.RESTARTING and _waiting_reason(replica) not in ("", "CrashLoopBackOff")
    return is_replaced or replica.state is State.CREATED


def _waiting_reason(replica: Replica) -> str:
    statuses = (replica.pod.get("status") or {}).get("containerStatuses") or ()
    state: JSONObject = next((status["state"] for status in statuses if status["name"] == replica.container), {})
    return str((state.get("waiting") or {}).get("reason", ""))


def is_shrinking(service: ProjectService) -> bool:
    is_too_many = len(service.current_replicas) > wanted_replicas(service.workload)
    is_removing = any(replica.state is State.REMOVING for replica in service.replicas)
    return service.workload["kind"] == "Deployment" and (is_too_many or is_removing)


def _has_start_error(replica: Replica) -> bool:
    statuses = (replica.pod.get("status") or {}).get("containerStatuses") or ()
    idle = (status for status in statuses if "running" not in status["state"])
    ends = (status["state"].get("terminated") or status.get("lastState", {}).get("terminated") for status in idle)
    return any(end.get("reason") == "StartError" for end in ends if end)
