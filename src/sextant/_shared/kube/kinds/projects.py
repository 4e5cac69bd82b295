"""The objects of a project of ``sextant dev`` or ``sextant compose``, read in Compose's terms. No I/O.

A service is a workload with the project's label, and each of its pods is a replica, which Compose calls a container.
Annotations of the workload keep the Compose file's names. A project without such a file has its workloads' names.
Where Docker's engine runs the containers, a headless Service takes the workload's place; see ``containers``.
"""

import contextlib
import enum
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.kinds import project_names
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL, ContainerState, is_engine_pod, state_of
from sextant._shared.kube.kinds.docker_annotations import UNHEALTHY_AFTER, annotation
from sextant._shared.kube.kinds.docker_restarts import stays_exited
from sextant._shared.kube.kinds.hostports import local_ports, local_udp_ports

PROJECT_LABEL = project_names.PROJECT_LABEL
HOME_LABEL = project_names.HOME_LABEL
ONE_OFF_LABEL = project_names.ONE_OFF_LABEL
EXTERNAL_ANNOTATION = project_names.EXTERNAL_ANNOTATION
DISPOSABLE_ANNOTATION = project_names.DISPOSABLE_ANNOTATION
VOLUME_ANNOTATION = project_names.VOLUME_ANNOTATION
resource_name = project_names.resource_name

FIELD_MANAGER = "sextant-dev"
REVISION_ANNOTATION = "sextant.dev/revision"
"""A pod template annotation with a hash of the template and of the ConfigMaps and Secrets that it refers to."""
SERVICE_ANNOTATION = "sextant.dev/compose-service"
"""On a workload: its key in the Compose file, such as ``my_db`` for the Deployment ``my-db``."""
COMPOSE_PROJECT_ANNOTATION = "sextant.dev/compose-project"
"""On a workload: Compose's name of the project."""
CONTAINER_NAME_ANNOTATION = "sextant.dev/container-name"
"""On a workload: its ``container_name``."""
DEPENDS_ON_ANNOTATION = "sextant.dev/depends-on"
"""On a workload: ``NAME=CONDITION,...``. A Compose service's Service repeats this and its names."""
EXACT_ANNOTATION = "sextant.dev/compose-exact"
"""On a Compose service's Service, if ``true``: ``sextant compose`` has deployed it, not ``dev``."""
RECORD_PREFIX = "sextant-dev."
"""With a project's name, the name of the ConfigMap that is its record."""
DEFINITION_PREFIX = "sextant-service."
"""With the name of a Service of containers, that of the ConfigMap by which the history shows edits of the service."""
OPTIONAL_ANNOTATION = "sextant.dev/optional-dependencies"
"""On a workload: those that it depends on with ``required: false``."""
RESTARTS_WITH_ANNOTATION = "sextant.dev/restarts-with"
"""On a workload: those that it depends on with ``restart: true``."""
PUBLISHES_ANNOTATION = "sextant.dev/publishes"
"""On a LoadBalancer that may move to a free port: the Compose service whose port it publishes."""
HOLDING_FIELDS = {"Deployment": "paused", "Job": "suspend"}
"""By kind, the field of the spec that keeps a service which is only created from getting pods."""
SOURCES_ANNOTATION = "sources.sextant.dev/"
"""With a container's name, on a pod: the folder of which it runs a copy, as ``project.copy_back.Sources``."""
SYNC_ANNOTATION = "sync.sextant.dev/"
"""With a container's name, on a pod template: enables file sync. See ``project.manifests.workloads``."""

_NAME_LABEL = "app.kubernetes.io/name"


class State(enum.StrEnum):
    """The state of a container, in Docker's words."""

    CREATED = "created"
    RUNNING = "running"
    RESTARTING = "restarting"
    PAUSED = "paused"
    EXITED = "exited"
    REMOVING = "removing"


class Health(enum.StrEnum):
    """The result of a running container's health check, in Docker's words."""

    NONE = ""
    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


@dataclass(frozen=True, slots=True)
class PublishedPort:
    """A port of 127.0.0.1 that leads to the port ``target`` of a container. ``protocol`` is ``tcp`` or ``udp``."""

    published: int
    target: int | str
    protocol: str


@dataclass(frozen=True, slots=True)
class Replica:
    """The first container of a pod. ``name`` is Compose's, such as ``shop-web-1``. Times are in RFC 3339, or ""."""

    name: str
    pod: JSONObject = field(repr=False)
    container: str
    state: State
    health: Health
    exit_code: int | None
    started_at: str
    finished_at: str
    details: ContainerState | None = None
    """For a container of the engine."""

    @property
    def has_pod(self) -> bool:
        """Whether ``pod`` exists. For a service that is only created, it is a template or a placeholder."""
        return bool(self.pod["spec"].get("nodeName")) if self.details else "status" in self.pod


@dataclass(frozen=True, slots=True)
class ProjectService:
    """A service, with Compose's names for it and its project. Its ``replicas`` of the newest revision come first."""

    name: str
    project: str
    workload: JSONObject = field(repr=False)
    image: str
    ports: list[PublishedPort]
    replicas: list[Replica]

    @property
    def has_containers(self) -> bool:
        """Whether the engine runs it. ``workload`` is then its Service."""
        return bool(self.workload["kind"] == "Service")

    @property
    def template(self) -> JSONObject:
        """The template of its pods. For the engine's containers, that is the first one's pod."""
        return self.replicas[0].pod if self.has_containers else dict(self.workload["spec"]["template"])

    @property
    def current_replicas(self) -> list[Replica]:
        """The replicas that are neither being removed nor about to be replaced."""
        return [replica for replica in self.replicas if self.has_containers or _is_current(replica.pod, self.workload)]

    @property
    def is_only_created(self) -> bool:
        """Whether it has never been started, as after ``compose create`` or the failure of a dependency."""
        if self.has_containers:
            return all(replica.state is State.CREATED for replica in self.replicas)
        return awaits_start(self.workload) and not any(replica.has_pod for replica in self.replicas)

    @property
    def is_scaled_down(self) -> bool:
        """Whether it has been scaled to 0, although the project's files do not ask for that."""
        entries = self.workload["metadata"].get("managedFields") or ()
        applied = (entry.get("fieldsV1", {}) for entry in entries if entry.get("manager") == FIELD_MANAGER)
        is_declared = any("f:replicas" in fields.get("f:spec", {}) for fields in applied)
        return self.workload["spec"].get("replicas") == 0 and not is_declared


def services_of(
    workloads: Sequence[JSONObject], pods: Sequence[JSONObject], services: Sequence[JSONObject] = ()
) -> list[ProjectService]:
    """Describe those of the Deployments, StatefulSets, DaemonSets and Jobs that belong to a project, by name.

    Each of the ``services`` that has containers of the engine among the ``pods`` is described too.
    """
    ordinary = [pod for pod in pods if not is_engine_pod(pod)]
    described = [_describe(one, ordinary, services) for one in workloads if PROJECT_LABEL in meta.labels(one)]
    containers = _containers_among(pods)
    for service in services:
        key = (_home(service), meta.name(service))
        if replicas := [one for one in containers if (_home(one.pod), meta.labels(one.pod).get(_NAME_LABEL)) == key]:
            described.append(_describe_containers(service, replicas))
    return sorted(described, key=lambda service: service.name)


def _containers_among(pods: Sequence[JSONObject]) -> list[Replica]:
    """Return the engine's containers of projects by number, each with its newest pod, and without one-offs."""
    newest = {}
    for pod in sorted(filter(is_engine_pod, pods), key=_age_of_run):
        labels, state = meta.labels(pod), state_of(pod)
        if state and not state.is_earlier_run and PROJECT_LABEL in labels and ONE_OFF_LABEL not in labels:
            newest[meta.namespace(pod), labels.get(CONTAINER_LABEL)] = (state.number, replica_of(pod, state.name))
    return [replica for _, replica in sorted(newest.values(), key=lambda entry: entry[0])]


def _age_of_run(pod: JSONObject) -> tuple[str, bool]:
    return meta.creation_timestamp(pod) or "", not _has_ended(pod)


def _describe_containers(service: JSONObject, replicas: list[Replica]) -> ProjectService:
    states = [replica.details for replica in replicas if replica.details]
    ports = (PublishedPort(port.published, port.target, port.protocol) for state in states for port in state.ports)
    workload = {"apiVersion": "v1", "kind": "Service", **service}
    return ProjectService(*_names(service), workload, states[0].image, list(dict.fromkeys(ports)), replicas)


def _names(workload: JSONObject) -> tuple[str, str]:
    """Return Compose's names of a service and its project."""
    name = annotation(workload, SERVICE_ANNOTATION) or meta.name(workload)
    return name, annotation(workload, COMPOSE_PROJECT_ANNOTATION) or meta.labels(workload)[PROJECT_LABEL]


def awaits_start(workload: JSONObject) -> bool:
    """Whether the workload of a Compose service makes no pods until it is started."""
    return bool(annotation(workload, SERVICE_ANNOTATION) and workload["spec"].get(HOLDING_FIELDS.get(workload["kind"])))


def wanted_replicas(workload: JSONObject) -> int:
    return int(workload["spec"].get("replicas", workload["spec"].get("parallelism", 1)))


def replica_of(pod: JSONObject, name: str) -> Replica:
    container = pod["spec"]["containers"][0]["name"]
    if is_engine_pod(pod) and (details := state_of(pod)):
        return _container_replica(pod, name, details)
    statuses = (pod.get("status") or {}).get("containerStatuses") or ()
    status: JSONObject = next((status for status in statuses if status["name"] == container), {})
    state = status.get("state") or {}
    run = state.get("running") or state.get("terminated") or (status.get("lastState") or {}).get("terminated") or {}
    return Replica(
        name,
        pod,
        container,
        _state(pod, status),
        _health(pod, status) if "running" in state else Health.NONE,
        run.get("exitCode"),
        run.get("startedAt") or "",
        run.get("finishedAt") or "",
    )


def _container_replica(pod: JSONObject, name: str, details: ContainerState) -> Replica:
    state = State.EXITED if details.status == "dead" else State(details.status)
    has_exited = state in (State.EXITED, State.RESTARTING)
    return Replica(
        name,
        pod,
        pod["spec"]["containers"][0]["name"],
        state,
        Health(details.health),
        details.exit_code if has_exited else None,
        details.started_at,
        details.finished_at if has_exited else "",
        details,
    )


def _describe(workload: JSONObject, pods: Sequence[JSONObject], services: Sequence[JSONObject]) -> ProjectService:
    name, project = _names(workload)
    selector = selector_from_label_selector(workload["spec"].get("selector"))
    candidates = (pod for pod in pods if _home(pod) == _home(workload) and ONE_OFF_LABEL not in meta.labels(pod))
    own = [pod for pod in candidates if selector.matches(meta.labels(pod))]
    own.sort(key=lambda pod: (not _is_current(pod, workload), meta.creation_timestamp(pod) or "", meta.name(pod)))
    if not own and awaits_start(workload):
        own = [_future_pod(workload)] * wanted_replicas(workload)
    fixed_name = annotation(workload, CONTAINER_NAME_ANNOTATION)
    replicas = [replica_of(pod, fixed_name or f"{project}-{name}-{number}") for number, pod in enumerate(own, 1)]
    template = workload["spec"]["template"]
    ports = [port for obj in services if _home(obj) == _home(workload) for port in published_ports(obj, template)]
    return ProjectService(name, project, workload, template["spec"]["containers"][0].get("image", ""), ports, replicas)


def _future_pod(workload: JSONObject) -> JSONObject:
    template = workload["spec"]["template"]
    identity = {key: workload["metadata"].get(key, "") for key in ("name", "namespace", "uid", "creationTimestamp")}
    return {"metadata": template["metadata"] | identity, "spec": template["spec"]}


def _home(obj: JSONObject) -> tuple[str, str | None]:
    return meta.namespace(obj), meta.labels(obj).get(PROJECT_LABEL)


def _is_current(pod: JSONObject, workload: JSONObject) -> bool:
    revision = annotation(workload["spec"]["template"], REVISION_ANNOTATION)
    is_replaced = _has_ended(pod) and pod["spec"].get("restartPolicy") == "Always"  # after an eviction
    is_leaving = is_replaced or "deletionTimestamp" in pod["metadata"]
    return annotation(pod, REVISION_ANNOTATION) == revision and not is_leaving


def _has_ended(pod: JSONObject) -> bool:
    return (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")


def published_ports(service: JSONObject, template: JSONObject) -> Iterator[PublishedPort]:
    selector = service["spec"].get("selector")
    if not selector or not selector.items() <= meta.labels(template).items():
        return
    published = {"UDP": local_udp_ports(service)}
    with contextlib.suppress(ValueError):  # the node publishes nothing for a malformed annotation
        published["TCP"] = local_ports(service)
    for port in service["spec"].get("ports") or ():
        protocol = port.get("protocol") or "TCP"
        if local := published.get(protocol, {}).get(port["port"]):
            yield PublishedPort(local, port.get("targetPort", port["port"]), protocol.lower())


def _state(pod: JSONObject, status: JSONObject) -> State:
    state = status.get("state") or {}
    if "deletionTimestamp" in pod["metadata"]:
        return State.REMOVING
    if _has_ended(pod):
        return State.EXITED
    if "running" in state:
        return State.RUNNING
    if "terminated" not in state:
        return State.RESTARTING if status.get("lastState") else State.CREATED
    is_held = stays_exited(pod, status["name"], state["terminated"]["exitCode"], status.get("restartCount", 0))
    is_final = is_held or status.get("ready") or pod["spec"].get("restartPolicy") == "Never"
    return State.EXITED if is_final else State.RESTARTING


def _health(pod: JSONObject, status: JSONObject) -> Health:
    if not annotation(pod, UNHEALTHY_AFTER) or "startupProbe" not in pod["spec"]["containers"][0]:
        return Health.NONE
    if not status.get("started"):
        return Health.STARTING
    return Health.HEALTHY if status.get("ready") else Health.UNHEALTHY
