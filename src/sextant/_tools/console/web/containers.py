"""The data of a container's page, its actions, and the use of the disk, all with the user's own rights.

One page serves three things: a container that stands alone, a Compose service that Docker's engine runs, and one that
is a workload. Each is described as a row of the first page, with its ``replicas`` and ``mounts`` added.
"""

import posixpath
from collections.abc import Iterator, Sequence

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError, failure
from sextant._shared.kube.client.docker_inventory import control_container, read_containers, read_disk_usage
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL, ContainerState
from sextant._shared.kube.kinds.docker_inventory import ACTIONS, Container, Containers, Mount
from sextant._shared.kube.kinds.projects import PROJECT_LABEL, ProjectService, Replica
from sextant._shared.wire.http.messages import Request, Response
from sextant._tools.console.web.addresses import service_addresses
from sextant._tools.console.web.container_rows import container_row, may_control, state_text
from sextant._tools.console.web.projects import Project, read_projects, replica_state, restarts_of, service_row
from sextant._tools.console.web.replies import document
from sextant._tools.console.web.service_actions import containers_of, removal_obstacle
from sextant._tools.console.web.sessions import Session

_SHORT_ID = 12


async def describe_container(request: Request, session: Session) -> Response:
    """Describe the ``service`` of a ``project``, or the container with a ``name`` or short ID, or else its service."""
    query = request.query()
    namespace, name, wanted_project, wanted_service = (
        query.get(key, [""])[0] for key in ("namespace", "name", "project", "service")
    )
    if not namespace or not (name or (wanted_project and wanted_service)):
        raise failure(400, "BadRequest", "name a namespace, and a container or a project and its service")
    known = await read_containers(session.client, namespace)
    container = next((one for one in known.items if name in (one.name, one.id[:_SHORT_ID])), None)
    container = container or next((one for one in known.items if name == one.state.name), None)  # as findings call it
    projects, forbidden = await read_projects(session.client, namespace)
    if PODS.plural in forbidden:
        raise failure(403, "Forbidden", f"you need the right to list pods in {namespace}")
    for project in projects.values():
        for service in project.services():
            own = containers_of(service, known.items)
            if container in own if name else _is_called(service, wanted_project, wanted_service):
                return _reply(await _service_page(session, service, project, own), known)
    if container is None:
        subject = f"container {name}" if name else f"service {wanted_service} of {wanted_project}"
        raise _absence(subject, known, forbidden)
    return _reply(await _container_page(session, container), known)


def _reply(page: JSONObject, known: Containers) -> Response:
    return document(msgspec.to_builtins(page | {"gaps": known.gaps}))


def _absence(subject: str, known: Containers, forbidden: Sequence[str] = ()) -> StatusError:
    if known.gaps:
        return failure(503, "ServiceUnavailable", known.gaps[0])
    if forbidden:
        return failure(403, "Forbidden", f"the {subject} is not found, and you may not list {', '.join(forbidden)}")
    return failure(404, "NotFound", f"there is no {subject}")


def _is_called(service: ProjectService, project: str, name: str) -> bool:
    """Whether a service has these names, in Compose's spelling or in that of its objects."""
    projects = (service.project, meta.labels(service.workload)[PROJECT_LABEL])
    return project in projects and name in (service.name, meta.name(service.workload))


async def _container_page(session: Session, container: Container) -> JSONObject:
    may_remove = await may_control(session, "remove", container.namespace)
    return await container_row(session, container) | {
        "selector": {"matchLabels": {CONTAINER_LABEL: container.id[:_SHORT_ID]}},
        "replicas": [_of_engine(container.name, container.pod, container.id[:_SHORT_ID], container.state)],
        "mounts": container.mounts,
        "isRemovable": may_remove,
    }


async def _service_page(
    session: Session, service: ProjectService, project: Project, containers: Sequence[Container]
) -> JSONObject:
    addresses = await service_addresses(session.client, meta.namespace(service.workload))
    obstacle = await removal_obstacle(session, service)
    selector = service.workload["spec"]["selector"]
    return await service_row(session, service, project, addresses) | {
        "selector": {"matchLabels": selector} if service.has_containers else selector,
        "replicas": list(map(_of_service, service.current_replicas or service.replicas)),
        "mounts": containers[0].mounts if containers else list(_mounts_of_pod(service.template)),
        "isRemovable": not obstacle,
        "removalObstacle": obstacle,
    }


def _of_engine(name: str, pod: str, short_id: str, state: ContainerState) -> JSONObject:
    return {
        "name": name,
        "id": short_id,
        "pod": pod,
        "state": state_text(state),
        "isRunning": state.status in ("running", "paused"),
        "health": state.health,
        "hasHealthCheck": bool(state.health_seconds),
        "healthOutput": state.health_output if state.health == "unhealthy" else "",
        "restarts": state.restart_count,
        "restartPolicy": state.restart_policy,
        "startedAt": state.started_at,
    }


def _of_service(replica: Replica) -> JSONObject:
    pod = meta.name(replica.pod)
    if replica.details:
        return _of_engine(replica.name, pod, meta.labels(replica.pod).get(CONTAINER_LABEL, ""), replica.details)
    return {
        "name": replica.name,
        "pod": pod if replica.has_pod else "",
        "state": replica_state(replica),
        "isRunning": replica.state == "running",
        "health": replica.health,
        "hasHealthCheck": "startupProbe" in replica.pod["spec"]["containers"][0],
        "restarts": restarts_of(replica),
        "startedAt": replica.started_at,
    }


def _mounts_of_pod(pod: JSONObject) -> Iterator[Mount]:
    """Yield the first container's claims, folders of the machine and tmpfs mounts."""
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes") or ()}
    for mount in pod["spec"]["containers"][0].get("volumeMounts") or ():
        volume, place = volumes.get(mount["name"], {}), (mount["mountPath"], bool(mount.get("readOnly")))
        if claim := volume.get("persistentVolumeClaim"):
            yield Mount("volume", claim["claimName"], *place)
        elif folder := volume.get("hostPath"):
            yield Mount("bind", posixpath.normpath(f"{folder['path']}/{mount.get('subPath', '')}"), *place)
        elif (volume.get("emptyDir") or {}).get("medium") == "Memory":
            yield Mount("tmpfs", "", *place)


async def act_on_container(request: Request, session: Session) -> Response:
    """Take the ``action`` on the container with an ``id``, and answer once it is done. The API server authorizes it."""
    query = request.query()
    action, namespace, container_id = (query.get(key, [""])[0] for key in ("action", "namespace", "id"))
    if action not in (*ACTIONS, "remove") or not (namespace and container_id):
        raise failure(400, "BadRequest", "name a container's namespace and ID, and start, stop, restart or remove")
    known = await read_containers(session.client, namespace)
    container = next((one for one in known.items if one.id == container_id), None)
    if container is None:
        raise _absence(f"container {container_id[:_SHORT_ID]}", known)
    await control_container(session.client, container, action)
    return document({})


async def describe_disk(request: Request, session: Session) -> Response:
    usage = await read_disk_usage(session.client, request.query().get("namespace", [""])[0])
    if usage is None:
        raise failure(404, "NotFound", "only a Sextant cluster of this release measures its volumes and images")
    return document(msgspec.to_builtins(usage))
