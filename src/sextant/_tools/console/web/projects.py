"""The projects of ``dev`` and ``compose``, each with the rows of its services, read with the user's own rights."""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.docker_inventory import read_containers
from sextant._shared.kube.client.projects import WORKLOAD_TYPES
from sextant._shared.kube.client.resources import CONFIGMAPS, PODS, SERVICES, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.containers import ENGINE_NAMESPACE, dropped_of
from sextant._shared.kube.kinds.docker_annotations import STOPPED
from sextant._shared.kube.kinds.docker_inventory import Container, Containers
from sextant._shared.kube.kinds.project_updates import RECORD_LABEL, Update, updates_in
from sextant._shared.kube.kinds.projects import (
    HOME_LABEL,
    PROJECT_LABEL,
    SERVICE_ANNOTATION,
    Health,
    ProjectService,
    Replica,
    State,
    services_of,
)
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._shared.wire.http.messages import Request, Response
from sextant._tools.console.web.addresses import bound_address, service_addresses
from sextant._tools.console.web.container_rows import container_row, page_of, state_text, warnings_of
from sextant._tools.console.web.replies import document
from sextant._tools.console.web.service_actions import containers_of, offered_actions
from sextant._tools.console.web.sessions import Session

_BUILT_IMAGE = re.compile(r"/([^/:]+):[0-9a-f]{12}$")
_BUILT_BY_COMPOSE = "sextant.local/compose/"
_LOST_SERVICE = "its Kubernetes Service has been deleted: 'sextant compose up -d {}' makes it again"


@dataclass(slots=True)
class Project:
    """The data of a project's record, and its objects by kind."""

    record: dict[str, str] = field(default_factory=dict)
    builds: dict[str, Update] = field(default_factory=dict)
    objects: defaultdict[str, list[JSONObject]] = field(default_factory=lambda: defaultdict(list))

    def services(self) -> list[ProjectService]:
        workloads = [obj for kind in WORKLOAD_TYPES for obj in self.objects[kind]]
        return services_of(workloads, self.objects[PODS.kind], self.objects[SERVICES.kind])


async def list_projects(request: Request, session: Session) -> Response:
    """Answer with the projects that have a service or an unfinished build, and the containers of no such service.

    ``forbidden`` has the resources that the user may not list, and ``gaps`` the nodes that have not answered.
    """
    namespace = request.query().get("namespace", [""])[0]
    projects, forbidden = await read_projects(session.client, namespace)
    addresses = await service_addresses(session.client, namespace) if projects else []
    if not projects and not await session.may("list", PODS.plural, namespace):  # no pods were asked for
        forbidden.append(PODS.plural)
    sees_pods = PODS.plural not in forbidden
    known = await read_containers(session.client, namespace) if sees_pods else Containers()
    described, replicas = [], set()
    for (name, home), project in sorted(projects.items()):
        services = project.services()
        replicas |= {one.id for service in services for one in containers_of(service, known.items)}
        if sees_pods:
            rows = [await service_row(session, service, project, addresses) for service in services]
        else:
            rows = [_row(service, project, addresses) for service in services]
        if rows := [*rows, *_undeployed_rows(project, services)]:
            title = project.record.get("composeName") or name
            folder = project.record.get("folder", "")
            described.append({"name": name, "namespace": home, "title": title, "folder": folder, "services": rows})
    others = sorted((one for one in known.items if one.id not in replicas), key=lambda one: (one.project, one.name))
    containers = [await container_row(session, container) for container in others]
    for container, row in zip(others, containers, strict=True):
        if not forbidden and _has_lost_service(container):
            row["warnings"].append(_LOST_SERVICE.format(container.service))
    projects_json = msgspec.to_builtins(described)
    return document({"projects": projects_json, "containers": containers, "forbidden": forbidden, "gaps": known.gaps})


def _has_lost_service(container: Container) -> bool:
    """Whether a container that no service has is a project's replica. ``up`` makes the Service before it starts one."""
    return bool(container.service) and container.namespace != ENGINE_NAMESPACE and container.state.status != "created"


async def read_projects(client: RestClient, namespace: str) -> tuple[dict[tuple[str, str], Project], list[str]]:
    """Return the projects by name and namespace, and the resources that the user may not list."""
    projects: defaultdict[tuple[str, str], Project] = defaultdict(Project)
    forbidden = []

    async def labelled(resource: ResourceType, label: str) -> list[JSONObject]:
        with suppress_status(HTTPStatus.FORBIDDEN):
            listed = await client.list(resource, namespace, selection=Selection(labels=label))
            return [{"apiVersion": resource.api_version, "kind": resource.kind, **obj} for obj in listed["items"] or ()]
        forbidden.append(resource.plural)
        return []

    for record in await labelled(CONFIGMAPS, RECORD_LABEL):
        project = projects[meta.labels(record)[RECORD_LABEL], meta.namespace(record)]
        project.record = record.get("data") or {}
        builds = updates_in(project.record, "build")
        project.builds = {source: build.as_of(client.clock.now()) for source, build in builds.items()}
    homes: dict[tuple[str, str], str] = {}  # a project may reach into other namespaces, and its pods do not say so
    for resource in (*WORKLOAD_TYPES.values(), SERVICES, PODS):
        if resource == SERVICES and not projects:
            break
        for obj in await labelled(resource, PROJECT_LABEL):
            name = meta.labels(obj)[PROJECT_LABEL]
            home = homes.setdefault((name, meta.namespace(obj)), meta.labels(obj).get(HOME_LABEL, meta.namespace(obj)))
            projects[name, home].objects[resource.kind].append(obj)
    return projects, forbidden


async def service_row(
    session: Session, service: ProjectService, project: Project, addresses: Sequence[JSONObject]
) -> JSONObject:
    """Return the row of a service whose pods the user may list."""
    return _row(service, project, addresses) | {
        "states": _states(service),
        "restarts": sum(map(restarts_of, service.current_replicas)),
        "actions": await offered_actions(session, service),
    }


def _row(service: ProjectService, project: Project, addresses: Sequence[JSONObject]) -> JSONObject:
    workload = service.workload
    is_compose = SERVICE_ANNOTATION in meta.annotations(workload)  # the others are known by their manifests
    return {
        "name": service.name,
        "project": service.project,
        "namespace": meta.namespace(workload),
        "page": page_of("projects", meta.namespace(workload), service.project, service.name) if is_compose else "",
        "workload": {"kind": workload["kind"], "namespace": meta.namespace(workload), "name": meta.name(workload)},
        "image": service.image,
        "addresses": list(dict.fromkeys(_addresses(service, addresses))),
        "targets": _targets(service),
        "warnings": list(dict.fromkeys(_warnings(service))),
        "states": ["Unknown"],
        "since": max((one.finished_at or one.started_at for one in service.current_replicas), default=""),
        "actions": [],
        "build": _update_of(service, project.builds),
        "sync": _update_of(service, updates_in(project.record, "sync")),
    }


def _undeployed_rows(project: Project, services: Sequence[ProjectService]) -> list[JSONObject]:
    """Return the rows of what has no workload yet. A project that is down, and is not being built, has none."""
    builds = project.builds
    unfinished = {source for source, build in builds.items() if build.outcome in ("running", "failed")}
    if not services and not unfinished:
        return []
    reserved = (line.partition("/") for line in project.record.get("objects", "").splitlines())
    names = {name for kind, _, name in reserved if kind in map(str.lower, WORKLOAD_TYPES)}
    # Another source is either new or, if others have been built since, no longer in the project.
    newest = max((build.time for build in builds.values() if build.outcome != "interrupted"), default=0)
    names |= {source for source in unfinished if builds[source].time == newest or not services}
    names -= {name for service in services for name in (meta.name(service.workload), *_sources(service))}
    return [
        {"name": name, "addresses": [], "states": ["Not created"], "actions": [], "build": builds.get(name)}
        for name in sorted(names)
    ]


def _sources(service: ProjectService) -> set[str]:
    """Return the sources that a service runs. A built image is called ``REGISTRY/SOURCE:DIGEST``."""
    pod = service.template["spec"]
    if service.has_containers:  # only its pod has the image's internal name, which tells that it was built
        return {meta.name(service.workload)} if pod["containers"][0]["image"].startswith(_BUILT_BY_COMPOSE) else set()
    images = (container.get("image", "") for container in (*pod["containers"], *(pod.get("initContainers") or ())))
    return {match[1] for image in images if (match := _BUILT_IMAGE.search(image))}


def _update_of(service: ProjectService, updates: dict[str, Update]) -> Update | None:
    """Return the update of a service's source; of several, the newest, and a failure before others."""
    own = (updates[source] for source in _sources(service) if source in updates)
    return max(own, key=lambda update: (update.outcome == "failed", update.time), default=None)


def _addresses(service: ProjectService, addresses: Sequence[JSONObject]) -> Iterator[str]:
    yield from (bound_address(port) for one in service.replicas if one.details for port in one.details.ports)
    labels = meta.labels(service.template)
    for entry in addresses:
        selects = entry["selector"] and entry["selector"].items() <= labels.items()
        if selects and entry["namespace"] == meta.namespace(service.workload):
            yield from entry["outside"]
    if not service.has_containers:
        yield from (f"localhost:{port.published}/udp" for port in service.ports if port.protocol == "udp")


def _targets(service: ProjectService) -> dict[str, str]:
    """Return the container's port by the end of an address, such as ``8080`` or ``53/udp``."""
    return {f"{port.published}/{port.protocol}".removesuffix("/tcp"): str(port.target) for port in service.ports}


def _warnings(service: ProjectService) -> Iterator[str]:
    """Yield why a start has failed, and what ``up`` has warned of."""
    for replica in service.replicas:
        if replica.details:
            yield from warnings_of(replica.name, replica.details)
    yield from (dropped.reason for dropped in dropped_of(service.workload))


def _states(service: ProjectService) -> list[str]:
    """Return the state of each replica, or else one that says why there is none."""
    replicas = service.current_replicas or service.replicas
    if condition(service.workload, "Complete", "True"):  # its failed attempts no longer count
        return ["Exited (0)"]
    if not replicas:
        return ["Stopped" if service.workload["spec"].get("replicas") == 0 else "Not created"]
    return list(map(replica_state, replicas))


def replica_state(replica: Replica) -> str:
    if STOPPED in meta.annotations(replica.pod):
        return "Stopping" if replica.state is State.RUNNING else "Stopped"
    if replica.details:
        return state_text(replica.details)
    if replica.state is not State.RUNNING:
        return replica.state.capitalize() + ("" if replica.exit_code is None else f" ({replica.exit_code})")
    if replica.health is not Health.NONE:
        return replica.health.capitalize()
    return "Running" if condition(replica.pod, "Ready", "True") else "Not ready"


def restarts_of(replica: Replica) -> int:
    """Return how often a container was restarted. The engine makes a pod for each run, so its pods count none."""
    if replica.details:
        return replica.details.restart_count
    statuses = (replica.pod.get("status") or {}).get("containerStatuses") or ()
    return sum(status["restartCount"] for status in statuses if status["name"] == replica.container)
