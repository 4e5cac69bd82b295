"""Starts services as ``docker compose up`` does: each once its ``depends_on`` holds, and waits for nothing else.

Unlike in a rollout of ``dev``, an exit is no failure, and no port is asked. Upstream counterpart: Compose's
``waitDependencies``, whose messages these are.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence

from sextant._project.errors import DevError
from sextant._project.manifests.ordering import DEPENDS_ON_ANNOTATION, StartQueue
from sextant.api._projects import OPTIONAL_ANNOTATION, Health, ProjectService, Replica, State, wanted_replicas
from sextant.api._workloads.rollout import IMAGE_MISSING, condition, find_problem
from sextant.api.docker_annotations import listed_names
from sextant.apimachinery import meta
from sextant.client._projects import CREATION_SECONDS, WORKLOAD_TYPES, list_services, start_service
from sextant.client.rest import RestClient
from sextant.foundation.jsonio import JSONObject

logger = logging.getLogger("sextant.dev")

STARTED = "service_started"
HEALTHY = "service_healthy"
COMPLETED = "service_completed_successfully"
RUNNING_OR_HEALTHY = "running_or_healthy"
_POLL_SECONDS = 0.1
_STUCK_SECONDS = 30.0
"""After how long a service that has not started is reported, with the reason."""

Apply = Callable[[list[JSONObject]], Awaitable[object]]
Report = Callable[[ProjectService, str], None]
"""Gets a service and Compose's word for its progress: Running, Started, Waiting, Healthy or Exited."""


async def start_in_order(
    client: RestClient,
    project: str,
    namespace: str,
    objects: Sequence[JSONObject],
    apply: Apply | None,
    report: Report,
    *,
    wait_seconds: int | None = None,
) -> None:
    """``apply`` each of the ``objects`` when it is due, start what has stopped, and return once all have started.

    Without ``apply``, the objects are in the cluster already. A dependency that is not among them is not waited for.

    Raises:
        DevError: a container cannot be started, or a required dependency has failed or outlasts ``wait_seconds``.

    """
    StartQueue(objects)  # refuses cycles and unknown conditions
    waiting = {meta.name(obj): obj for obj in objects if _is_service(obj, namespace)}
    names = set(waiting)
    starter = _Starter(client, project, namespace, report)
    if apply:
        await apply([obj for obj in objects if waiting.get(meta.name(obj)) is not obj])
    await starter.refresh()
    began = client.clock.monotonic()
    while True:
        started = {name for name in sorted(names - waiting.keys()) if starter.has_started(name)}
        if started == names:
            return
        due = [name for name, obj in waiting.items() if starter.is_due(obj, names, started)]
        if due:
            await starter.start([waiting.pop(name) for name in due], apply)
            began = client.clock.monotonic()
        elif waiting and wait_seconds and client.clock.monotonic() - began > wait_seconds:
            raise DevError("timeout waiting for dependencies")
        else:
            await client.clock.sleep(_POLL_SECONDS)
            await starter.refresh()


async def wait_for(
    client: RestClient, project: str, namespace: str, conditions: Mapping[str, str], report: Report
) -> None:
    """Wait until each workload, by its name, meets its condition. Raise ``DevError`` once one no longer can."""
    starter = _Starter(client, project, namespace, report)
    while True:
        await starter.refresh()
        unmet = [name for name, wanted in conditions.items() if not starter.meets(name, wanted)]
        if not unmet:
            return
        await client.clock.sleep(_POLL_SECONDS)


class _Starter:
    """The services of a project as they were last seen, by their workloads' names. It reports each step once."""

    def __init__(self, client: RestClient, project: str, namespace: str, report: Report) -> None:
        self._client = client
        self._project = project
        self._namespace = namespace
        self._report = report
        self._services: dict[str, ProjectService] = {}
        self._told: set[tuple[str, str]] = set()
        self._untouched: set[str] = set()
        """The UIDs of the pods that were running already."""
        self._applied_at: dict[str, float] = {}

    async def refresh(self) -> None:
        services = await list_services(self._client, self._project, self._namespace)
        # A Job and a Deployment share a name until the one that the project no longer has is pruned.
        services.sort(key=lambda service: meta.creation_timestamp(service.workload) or "")
        self._services = {meta.name(service.workload): service for service in services}

    async def start(self, workloads: list[JSONObject], apply: Apply | None) -> None:
        names = list(map(meta.name, workloads))
        earlier = [one for name in names if name in self._services for one in self._services[name].replicas]
        self._untouched |= {meta.uid(one.pod) for one in earlier if one.state is State.RUNNING}
        # Only these are started again: a new pod that has exited by now has had its run.
        idle = {meta.uid(one.pod) for one in earlier} - self._untouched
        if apply:
            await apply(workloads)
            await self.refresh()
        self._applied_at |= dict.fromkeys(names, self._client.clock.monotonic())
        for service in map(self._service, names):
            if service.is_scaled_down or any(meta.uid(one.pod) in idle for one in service.current_replicas):
                await start_service(self._client, service)
                await self.refresh()

    def has_started(self, name: str) -> bool:
        service = self._service(name)
        pods = [replica.pod for replica in service.current_replicas]
        waited = self._client.clock.monotonic() - self._applied_at[name]
        grace = service.workload["spec"]["template"]["spec"].get("terminationGracePeriodSeconds", 0)
        if not _has_started(service):
            reason = find_problem(service.workload, pods).text
            if waited > grace + CREATION_SECONDS:
                raise DevError(f"{service.name} has not started in time: {reason}")
            if waited > _STUCK_SECONDS:
                self._warn(name, f"waiting for {service.name}: {reason}")
            return False
        if _is_shrinking(service) and waited < grace + _STUCK_SECONDS:
            return False
        if pods:
            self._tell(name, "Running" if self._untouched.issuperset(map(meta.uid, pods)) else "Started")
        return True

    def is_due(self, workload: JSONObject, among: set[str], started: set[str]) -> bool:
        entries = (entry.partition("=") for entry in listed_names(workload, DEPENDS_ON_ANNOTATION))
        optional = listed_names(workload, OPTIONAL_ANNOTATION)
        verdicts = [
            name in started and self.meets(name, wanted, is_optional=name in optional)
            for name, _, wanted in entries
            if name in among
        ]
        return all(verdicts)

    def meets(self, name: str, wanted: str, *, is_optional: bool = False) -> bool:
        service = self._service(name)
        if not _has_started(service):
            return False
        if wanted == STARTED or not service.current_replicas:
            return True
        self._tell(name, "Waiting")
        try:
            is_met = _has_completed(service) if wanted == COMPLETED else _is_healthy(service, wanted)
        except DevError as error:
            if not is_optional:
                raise DevError(f"dependency failed to start: {error}" if wanted == HEALTHY else str(error)) from None
            self._warn(name, f'optional dependency "{service.name}" failed to start: {error}')
            return True
        if is_met:
            self._tell(name, "Exited" if wanted == COMPLETED else "Healthy")
        return is_met

    def _service(self, name: str) -> ProjectService:
        if name not in self._services:
            raise DevError(f'service "{name}" has no container to start')
        return self._services[name]

    def _tell(self, name: str, word: str) -> None:
        if (name, word) not in self._told:
            self._told.add((name, word))
            self._report(self._services[name], word)

    def _warn(self, name: str, text: str) -> None:
        if (name, text) not in self._told:
            self._told.add((name, text))
            logger.warning("%s", text)


def _is_service(obj: JSONObject, namespace: str) -> bool:
    resource = WORKLOAD_TYPES.get(obj["kind"])
    return resource is not None and obj["apiVersion"] == resource.api_version and meta.namespace(obj) in ("", namespace)


def _has_started(service: ProjectService) -> bool:
    """Whether each container that the service should have has run. Raise ``DevError`` if one cannot."""
    workload, replicas = service.workload, service.current_replicas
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


def _is_shrinking(service: ProjectService) -> bool:
    is_too_many = len(service.current_replicas) > wanted_replicas(service.workload)
    is_removing = any(replica.state is State.REMOVING for replica in service.replicas)
    return service.workload["kind"] == "Deployment" and (is_too_many or is_removing)


def _has_start_error(replica: Replica) -> bool:
    statuses = (replica.pod.get("status") or {}).get("containerStatuses") or ()
    idle = (status for status in statuses if "running" not in status["state"])
    ends = (status["state"].get("terminated") or status.get("lastState", {}).get("terminated") for status in idle)
    return any(end.get("reason") == "StartError" for end in ends if end)


def _has_completed(service: ProjectService) -> bool:
    replicas = service.current_replicas
    if service.workload["kind"] == "Job" and not condition(service.workload, "Failed", "True"):  # it may yet retry
        return condition(service.workload, "Complete", "True") is not None
    if any(replica.state is not State.EXITED for replica in replicas):
        return False
    if failed := [replica.exit_code for replica in replicas if replica.exit_code != 0]:
        raise DevError(f'service "{service.name}" didn\'t complete successfully: exit {failed[-1]}')
    return True


def _is_healthy(service: ProjectService, wanted: str) -> bool:
    replicas = service.current_replicas
    for replica in replicas:
        is_checked = "readinessProbe" in replica.pod["spec"]["containers"][0]
        if replica.state is State.EXITED:
            raise DevError(f"container {replica.name} exited ({replica.exit_code})")
        if wanted == HEALTHY and not is_checked:
            raise DevError(f"container {replica.name} has no healthcheck configured")
        if replica.health is Health.UNHEALTHY or (is_checked and replica.state is State.RESTARTING):
            raise DevError(f"container {replica.name} is unhealthy")
    return all(condition(replica.pod, "Ready", "True") for replica in replicas)
