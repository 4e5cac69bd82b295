"""Starts, stops, restarts and removes a project's service as ``sextant compose`` does, with the user's own rights."""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import failure
from sextant._shared.kube.client.apply.pruning import delete_object, release_claims
from sextant._shared.kube.client.docker_inventory import control_container, read_containers
from sextant._shared.kube.client.projects import (
    WORKLOAD_TYPES,
    ServiceControlError,
    list_services,
    restart_service,
    start_service,
    stop_service,
)
from sextant._shared.kube.client.resources import JOBS, PODS, SERVICES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.docker_annotations import STOPPED
from sextant._shared.kube.kinds.docker_inventory import Container
from sextant._shared.kube.kinds.projects import (
    PROJECT_LABEL,
    SERVICE_ANNOTATION,
    SOURCES_ANNOTATION,
    SYNC_ANNOTATION,
    ProjectService,
    State,
)
from sextant._shared.wire.http.messages import Request, Response
from sextant._tools.console.web.replies import document
from sextant._tools.console.web.sessions import Session

logger = logging.getLogger("sextant.console")

_KINDS: Final = WORKLOAD_TYPES | {SERVICES.kind: SERVICES}
"""What stands for a service: its workload, or its Service if Docker's engine runs it."""
_NAME_LABEL: Final = "app.kubernetes.io/name"
_COPY_MARKS: Final = (SOURCES_ANNOTATION, SYNC_ANNOTATION)
"""The prefixes of the annotations of a pod that runs a copy of the project's folder."""


def containers_of(service: ProjectService, containers: Sequence[Container]) -> list[Container]:
    """Return those of the engine's ``containers`` that are a service's replicas."""
    place = (meta.namespace(service.workload), service.project, service.name)
    return [one for one in containers if service.has_containers and (one.namespace, one.project, one.service) == place]


async def _remove_service(client: RestClient, service: ProjectService) -> None:
    """Stop and delete a service's containers, and then its addresses. Its volumes stay, as after ``compose rm``."""
    workload = service.workload
    name, namespace = meta.name(workload), meta.namespace(workload)
    if service.has_containers:
        known = await read_containers(client, namespace)
        if not (own := containers_of(service, known.items)):
            raise ServiceControlError(" ".join([f"No node has containers of {service.name}.", *known.gaps]))
        for container in own:
            await control_container(client, container, "remove")
    else:
        resource = WORKLOAD_TYPES[workload["kind"]]
        await stop_service(client, service)
        await release_claims(client, resource, workload["metadata"])
        await delete_object(client, resource, name, namespace, meta.uid(workload))
    selection = Selection(labels=f"{PROJECT_LABEL}={meta.labels(workload)[PROJECT_LABEL]}")
    for front in (await client.list(SERVICES, namespace, selection=selection))["items"] or ():
        if (front["spec"].get("selector") or {}).get(_NAME_LABEL) == name:
            await delete_object(client, SERVICES, meta.name(front), namespace, meta.uid(front))


async def removal_obstacle(session: Session, service: ProjectService) -> str:
    """Return why the console does not remove a service for this user, or ""."""
    if SERVICE_ANNOTATION not in meta.annotations(service.workload):
        return "it is no service of a Compose file"
    if right := await _missing_right(session, service, is_removal=True):
        return f"you need the right to {right} in {meta.namespace(service.workload)}"
    pods = (service.template, *(replica.pod for replica in service.replicas))
    if any(key.startswith(_COPY_MARKS) for pod in pods for key in meta.annotations(pod)):
        return "it runs a copy of your sources, from which only 'sextant compose down' brings new files back"
    return ""


_ACTIONS: Final[dict[str, Callable[[RestClient, ProjectService], Coroutine[Any, Any, None]]]] = {
    "start": start_service,
    "stop": stop_service,
    "restart": restart_service,
    "remove": _remove_service,
}


async def offered_actions(session: Session, service: ProjectService) -> list[str]:
    """Return the actions that would change something, if the user may take them."""
    if await _missing_right(session, service):
        return []
    if service.is_only_created:
        return ["start"]
    at_rest = (State.EXITED, State.CREATED) if service.has_containers else (State.EXITED,)
    idle = [one.state in at_rest or STOPPED in meta.annotations(one.pod) for one in service.current_replicas]
    actions = ["start"] if service.is_scaled_down or any(idle) else []
    return actions if all(idle) else [*actions, "stop", "restart"]


async def act_on_service(request: Request, session: Session) -> Response:
    """Take the ``action`` on the service whose workload the query names, and answer once it is done."""
    query = request.query()
    action, kind, namespace, name = (query.get(key, [""])[0] for key in ("action", "kind", "namespace", "name"))
    if action not in _ACTIONS or kind not in _KINDS or not (namespace and name):
        raise failure(
            400, "BadRequest", "name a workload's kind, namespace and name, and start, stop, restart or remove"
        )
    service = await _find_service(session.client, kind, namespace, name)
    if right := await _missing_right(session, service, is_removal=action == "remove"):
        raise failure(403, "Forbidden", f"to {action} {service.name}, you need the right to {right} in {namespace}")
    if action == "remove" and (obstacle := await removal_obstacle(session, service)):
        raise failure(409, "Conflict", f"{service.name} is not removed: {obstacle}")
    # A page that is reloaded in the middle of a restart must not leave the service stopped.
    task = asyncio.create_task(_ACTIONS[action](session.client, service))
    session.actions.add(task)
    task.add_done_callback(session.actions.discard)
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        task.add_done_callback(_log_failure)
        raise
    except ServiceControlError as error:
        raise failure(409, "Conflict", str(error)) from error
    return document({})


def _log_failure(action: asyncio.Task[None]) -> None:
    if not action.cancelled() and (error := action.exception()):
        logger.warning("an action on a service has failed after its page was left: %s", error)


async def _find_service(client: RestClient, kind: str, namespace: str, name: str) -> ProjectService:
    workload = await client.get(_KINDS[kind], name, namespace)
    project = meta.labels(workload).get(PROJECT_LABEL, "")
    for service in await list_services(client, project, namespace, includes_containers=True):
        if meta.uid(service.workload) == meta.uid(workload):
            return service
    raise failure(404, "NotFound", f"{kind} {name} is no service of a project")


async def _missing_right(session: Session, service: ProjectService, *, is_removal: bool = False) -> str:
    """Name a right that the actions need and the user lacks. Else a Job could be deleted, and not created again."""
    own = _KINDS[service.workload["kind"]]
    has_pods = service.has_containers or not (service.is_scaled_down or service.is_only_created)
    patched = PODS if has_pods else own
    rights = [("patch", patched), ("get", PODS), ("get", own)]
    rights += [("list", resource) for resource in (*WORKLOAD_TYPES.values(), SERVICES)]
    if own == JOBS:
        rights += [(verb, JOBS) for verb in ("patch", "delete", "create")]
    if is_removal:
        rights += [("delete", PODS if service.has_containers else own), ("delete", SERVICES)]
    for verb, resource in rights:
        if not await session.may(verb, resource.group_resource, meta.namespace(service.workload)):
            return f"{verb} {resource.plural}"
    return ""
