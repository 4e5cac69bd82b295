"""Lists, stops and starts the services of a project. ``kinds.projects`` says what those are."""

import copy
import secrets
from collections.abc import Callable, Sequence
from http import HTTPStatus

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.apply.journal import wait_until_gone
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.project_ports import regain_ports
from sextant._shared.kube.client.resources import (
    DAEMONSETS,
    DEPLOYMENTS,
    JOBS,
    NODES,
    PODS,
    SERVICES,
    STATEFULSETS,
    ResourceType,
)
from sextant._shared.kube.client.rest import DeleteOptions, RestClient, Selection
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL, REQUEST_ANNOTATION, Action, Request, state_of
from sextant._shared.kube.kinds.docker_annotations import LIFECYCLE_FEATURE, START_RUNS, STOPPED
from sextant._shared.kube.kinds.projects import (
    DEPENDS_ON_ANNOTATION,
    FIELD_MANAGER,
    HOLDING_FIELDS,
    PROJECT_LABEL,
    ProjectService,
    Replica,
    State,
    services_of,
)
from sextant._shared.kube.kinds.workloads.rollout import find_problem

WORKLOAD_TYPES = {resource.kind: resource for resource in (DEPLOYMENTS, STATEFULSETS, DAEMONSETS, JOBS)}
CREATION_SECONDS = 600
"""How long a new container may take to start, which includes filling its volumes from the image."""
_POLL_SECONDS = 0.05
_ANSWER_POLL_SECONDS = 0.2
_NODE_SECONDS = 120
"""How long a node may take to start a container, or to stop one after its grace period."""


class ServiceControlError(SextantError):
    """A service was not stopped or started."""


async def list_services(
    client: RestClient, project: str, namespace: str, *, includes_containers: bool = False
) -> list[ProjectService]:
    """Return a project's services by name: its workloads, and if asked those that Docker's engine runs."""

    async def objects_of(resource: ResourceType) -> list[JSONObject]:
        listed = await client.list(resource, namespace, selection=Selection(labels=f"{PROJECT_LABEL}={project}"))
        return [{"apiVersion": resource.api_version, "kind": resource.kind, **obj} for obj in listed["items"] or ()]

    # In turns: a connection for each would cost a short command more than all the answers.
    *workloads, services, pods = [await objects_of(one) for one in (*WORKLOAD_TYPES.values(), SERVICES, PODS)]
    described = services_of([obj for objects in workloads for obj in objects], pods, services)
    return [service for service in described if includes_containers or not service.has_containers]


async def stop_service(client: RestClient, service: ProjectService, grace_seconds: int | None = None) -> None:
    """Stop a service's containers, and keep their pods. They are killed after ``grace_seconds``, or their own period.

    Raises:
        ServiceControlError: their node cannot do that, or has not done it in time.

    """
    if service.is_only_created:
        return
    if service.has_containers:
        await _ask_engine(client, service, "stop", grace_seconds)
        return
    pods = [replica.pod for replica in service.replicas if replica.state not in (State.EXITED, State.REMOVING)]
    await _require_support(client, pods)
    workload = service.workload
    if grace_seconds is None:
        grace_seconds = int(workload["spec"]["template"]["spec"]["terminationGracePeriodSeconds"])
    if pods and workload["kind"] == "Job":  # it would take the stop for a failure, and retry
        await client.patch(JOBS, meta.name(workload), {"spec": {"backoffLimit": 0}}, meta.namespace(workload))
    await stop_pods(client, service.name, pods, grace_seconds)


async def stop_pods(client: RestClient, name: str, pods: Sequence[JSONObject], grace_seconds: int) -> None:
    for pod in pods:
        await _annotate(client, pod, {STOPPED: str(grace_seconds)})
    for pod in pods:
        if not await _comes_true(client, pod, _has_stopped, grace_seconds + _NODE_SECONDS):
            raise ServiceControlError(f"the node has not stopped {name} in time")


async def start_service(client: RestClient, service: ProjectService) -> None:
    """Start the containers of a service that do not run.

    New pods are not waited for. A Job that has ended gets them, and a workload that was scaled to 0 or only created.

    Raises:
        ServiceControlError: a container cannot be started, or its node has not done it in time.

    """
    if service.has_containers:
        await _ask_engine(client, service, "start")
        return
    workload = service.workload
    resource = WORKLOAD_TYPES[workload["kind"]]
    if DEPENDS_ON_ANNOTATION in meta.annotations(workload) and (in_use := await regain_ports(client, workload)):
        port, _ = min(in_use)
        raise ServiceControlError(
            f"Bind for 127.0.0.1:{port} failed: port is already allocated; '--any-port up' takes another"
        )
    if service.is_only_created:
        patch = {"spec": {HOLDING_FIELDS[resource.kind]: None}}
        await client.patch(resource, meta.name(workload), patch, meta.namespace(workload))
    elif service.is_scaled_down:
        await client.patch(resource, meta.name(workload), {"spec": {"replicas": 1}}, meta.namespace(workload))
    elif resource == JOBS and service.replicas and all(one.state is State.EXITED for one in service.replicas):
        await client.delete(JOBS, meta.name(workload), meta.namespace(workload), options=DeleteOptions("Background"))
        await wait_until_gone(client, JOBS, workload)
        await client.apply(JOBS, _new_job(workload), field_manager=FIELD_MANAGER)
    else:
        for replica in service.current_replicas:
            if STOPPED in meta.annotations(replica.pod) or (replica.state is State.EXITED and resource != JOBS):
                await _start_pod(client, service, replica.pod)


async def restart_service(client: RestClient, service: ProjectService, grace_seconds: int | None = None) -> None:
    if service.has_containers:
        await _ask_engine(client, service, "restart", grace_seconds)
        return
    await stop_service(client, service, grace_seconds)
    workload = service.workload
    for stopped in await list_services(client, meta.labels(workload)[PROJECT_LABEL], meta.namespace(workload)):
        if meta.uid(stopped.workload) == meta.uid(workload):
            await start_service(client, stopped)


async def _ask_engine(
    client: RestClient, service: ProjectService, action: Action, grace_seconds: int | None = None
) -> None:
    """Have the engine act on a service's containers. That takes the right to patch their pods, as for a workload."""
    request = Request(secrets.token_hex(8), action, grace_seconds)
    if grace_seconds is None:
        grace_seconds = int(service.template["spec"]["terminationGracePeriodSeconds"])
    deadline = client.clock.monotonic() + grace_seconds + _NODE_SECONDS
    pending = service.replicas
    asked: set[str] = set()
    while pending := [replica for replica in pending if not await _is_answered(client, replica, request, asked)]:
        if client.clock.monotonic() > deadline:
            raise ServiceControlError(f"the node has not answered the request to {action} {service.name} in time")
        await client.clock.sleep(_ANSWER_POLL_SECONDS)


async def _is_answered(client: RestClient, replica: Replica, request: Request, asked: set[str]) -> bool:
    """Look for the answer, or else put the request on the pods not yet ``asked``. Each restart makes a new one."""
    selection = Selection(labels=f"{CONTAINER_LABEL}={meta.labels(replica.pod).get(CONTAINER_LABEL, '')}")
    pods = (await client.list(PODS, meta.namespace(replica.pod), selection=selection))["items"] or ()
    states = [(pod, state) for pod in pods if (state := state_of(pod)) and not state.is_earlier_run]
    if answer := next((state.answer for _, state in states if state.answer.id == request.id), None):
        if answer.error:
            raise ServiceControlError(f"{replica.name} cannot {request.action}: {answer.error}")
        return True
    for pod, _ in states:
        if meta.uid(pod) not in asked:
            asked.add(meta.uid(pod))
            await _annotate(client, pod, {REQUEST_ANNOTATION: msgspec.json.encode(request).decode()})
    return False


def _new_job(job: JSONObject) -> JSONObject:
    """Return a Job without what the API server has derived from its UID and name."""
    metadata = {
        key: value for key, value in job["metadata"].items() if key in ("name", "namespace", "labels", "annotations")
    }
    spec = copy.deepcopy(job["spec"])
    if not spec.get("manualSelector"):
        del spec["selector"]
        for label in (
            "controller-uid",
            "batch.kubernetes.io/controller-uid",
            "job-name",
            "batch.kubernetes.io/job-name",
        ):
            spec["template"]["metadata"]["labels"].pop(label, None)
    return {"apiVersion": JOBS.api_version, "kind": JOBS.kind, "metadata": metadata, "spec": spec}


async def _start_pod(client: RestClient, service: ProjectService, pod: JSONObject) -> None:
    await _require_support(client, [pod])
    runs = {status["name"]: status["restartCount"] + 1 for status in _statuses(pod) if status.get("containerID")}
    await _annotate(client, pod, {STOPPED: None, START_RUNS: ",".join(f"{name}={run}" for name, run in runs.items())})

    def has_started(live: JSONObject) -> bool:
        if (problem := find_problem(service.workload, [live])).is_fatal:
            raise ServiceControlError(f"{service.name} cannot start: {problem.text}")
        idle = (status for status in _statuses(live) if "running" not in status["state"])
        return all(status["restartCount"] >= runs.get(status["name"], 0) for status in idle)

    if not await _comes_true(client, pod, has_started, _NODE_SECONDS):
        raise ServiceControlError(f"the node has not started {service.name} in time")


async def _require_support(client: RestClient, pods: Sequence[JSONObject]) -> None:
    for name in {pod["spec"]["nodeName"] for pod in pods if pod["spec"].get("nodeName")}:
        with suppress_status(HTTPStatus.FORBIDDEN):  # then the wait for the node tells
            node = await client.get(NODES, name)
            if LIFECYCLE_FEATURE not in ((node.get("status") or {}).get("declaredFeatures") or ()):
                raise ServiceControlError(
                    f"the node {name} cannot stop and start containers: restart it with this version of Sextant"
                )


async def _annotate(client: RestClient, pod: JSONObject, annotations: JSONObject) -> None:
    with suppress_status(HTTPStatus.NOT_FOUND):
        await client.patch(PODS, meta.name(pod), {"metadata": {"annotations": annotations}}, meta.namespace(pod))


async def _comes_true(client: RestClient, pod: JSONObject, holds: Callable[[JSONObject], bool], seconds: int) -> bool:
    """Wait until something ``holds`` of a pod, or the pod is gone. Return False if that takes over ``seconds``."""
    deadline = client.clock.monotonic() + seconds
    while (live := await find(client, PODS, meta.name(pod), meta.namespace(pod))) and not holds(live):
        if client.clock.monotonic() > deadline:
            return False
        await client.clock.sleep(_POLL_SECONDS)
    return True


def _has_stopped(pod: JSONObject) -> bool:
    return all("terminated" in status["state"] for status in _statuses(pod) if status.get("containerID"))


def _statuses(pod: JSONObject) -> list[JSONObject]:
    return (pod.get("status") or {}).get("containerStatuses") or []
