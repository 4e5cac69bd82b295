"""Finds a command's project, and gives the command the backend of the form in which that project runs.

If the engine has containers from this folder under the project's name, that settles it, and nothing else is asked or
imported. Otherwise the API server tells which record is the project's, and whether it has workloads.
"""

import contextlib
import enum
from collections.abc import Callable, Collection, Coroutine, Iterator
from typing import TYPE_CHECKING, Any, TypeVar

from sextant._compose.backend import Backend
from sextant._compose.both_forms import set_containers_aside, workloads_beside_containers
from sextant._compose.containers.backend import ContainerBackend
from sextant._compose.definition import load_definition
from sextant._compose.docker_host import require_this_machine
from sextant._compose.engine.client import NoEngineError
from sextant._compose.engine.project import Project, find_place, project_containers
from sextant._compose.limits import Limit
from sextant._compose.output import show
from sextant._compose.settings import Settings
from sextant._project.errors import DevError

if TYPE_CHECKING:
    from sextant._compose.cluster.blocking import BlockingSession
    from sextant._compose.cluster.session import Session
    from sextant._compose.creation import Creation

Result = TypeVar("Result")


class Need(enum.IntEnum):
    """What a command needs of the cluster and of the project. Each member includes the earlier ones."""

    LOOK = enum.auto()
    """It acts on what runs. A stopped cluster stays so."""
    WAKE = enum.auto()
    """It starts a cluster that is stopped."""
    START = enum.auto()
    """It starts services. Of a project with both forms it keeps only the workloads, unless containers run."""
    CREATE = enum.auto()
    """It makes containers, so it starts a cluster even if there is none yet."""
    UP = enum.auto()
    """Of a project with both forms it keeps only the workloads, even if containers run."""


@contextlib.contextmanager
def open_project(
    settings: Settings,
    services: Collection[str],
    need: Need = Need.LOOK,
    limit: Limit | None = None,
    *,
    watched: "Creation | None" = None,
) -> Iterator[Backend[Any]]:
    """Yield the backend of a project, which must have the ``services``.

    A ``limit`` is something that the command asks for, and that is refused for workloads. A command that watches files
    says which services are ``watched``, since only workloads can do that for some.
    """
    with contextlib.closing(_Finder(settings, services, need, limit)) as finder:
        yield finder.backend(watched)


@contextlib.contextmanager
def open_all_forms(
    settings: Settings, services: Collection[str], need: Need = Need.LOOK
) -> Iterator[list[Backend[Any]]]:
    """Like ``open_project``, for a command that ends services. If a project has both forms, the containers are last."""
    with contextlib.closing(_Finder(settings, services, need, None)) as finder:
        yield finder.all_backends()


def open_containers(settings: Settings, services: Collection[str], limit: Limit) -> ContainerBackend:
    """Like ``open_project``, for a command that workloads cannot have."""
    with open_project(settings, services, limit=limit) as backend:
        assert isinstance(backend, ContainerBackend), "the limit has refused workloads"
        return backend


def open_session(settings: Settings) -> "BlockingSession":
    """Return a session with the API server. The caller closes it."""
    from sextant._compose.cluster.blocking import BlockingSession
    from sextant._compose.cluster.session import Session

    require_this_machine()
    return BlockingSession(Session(settings))


def run_in_session(settings: Settings, work: Callable[["Session"], Coroutine[Any, Any, Result]]) -> Result:
    """Run the coroutine of a command that does not depend on a project's form."""
    with contextlib.closing(open_session(settings)) as cluster:
        return cluster.call(work(cluster.session))


class _Finder:
    def __init__(self, settings: Settings, services: Collection[str], need: Need, limit: Limit | None) -> None:
        require_this_machine()
        self._project = Project(settings)
        self._services = services
        self._need = need
        self._limit = limit
        self._cluster: BlockingSession | None = None

    def backend(self, watched: "Creation | None") -> Backend[Any]:
        project = self._project
        if not self._is_on_engine():
            return self._workloads(takes_over=watched is not None)
        if workloads := workloads_beside_containers(project):
            return self._one_of_both_forms(workloads)
        if watched and not self._limit and _is_watched_as_workloads(project, watched):
            return self._workloads(takes_over=True)
        if self._need >= Need.CREATE and project.asks_for_workloads():
            project.output.warn("this project has containers: 'down', then 'up', moves it to Kubernetes workloads")
        return self._containers()

    def all_backends(self) -> list[Backend[Any]]:
        if not self._is_on_engine():
            return [self._workloads()]
        if workloads_beside_containers(self._project):
            return [self._workloads(), ContainerBackend(self._project)]
        return [self._containers()]

    def close(self) -> None:
        if cluster := self._cluster:
            self._cluster = None
            cluster.close()

    def _is_on_engine(self) -> bool:
        project, creates = self._project, self._need >= Need.CREATE
        if _find_containers(project, self._services):
            if project.definition and creates:
                project.definition.require_complete(self._services)
            return True
        from sextant._compose.locating import locate

        return locate(project, self._open_session(), self._services, creates=creates, wakes=self._need >= Need.WAKE)

    def _open_session(self) -> "BlockingSession":
        self._cluster = open_session(self._project.settings)
        self._cluster.session.output = self._project.output
        return self._cluster

    def _containers(self) -> Backend[Any]:
        self.close()
        return ContainerBackend(self._project)

    def _workloads(self, *, takes_over: bool = False) -> Backend[Any]:
        """With ``takes_over``, the project's containers make way for the workloads once the builds have succeeded."""
        from sextant._compose.workloads.backend import WorkloadBackend

        if self._limit:
            raise self._limit.refusal()
        creates = self._need >= Need.CREATE
        if not (cluster := self._cluster):
            cluster = self._open_session()
            cluster.call(cluster.session.find(self._services, creates=creates, wakes=False, runs=creates))
        if self._services and not (cluster.session.definition or creates):
            cluster.call(cluster.session.require(self._services))
        if not takes_over:
            return WorkloadBackend(cluster)
        from sextant._compose.convergence.handover import hand_over

        return WorkloadBackend(cluster, hand_over, _running_services(self._project))

    def _one_of_both_forms(self, workloads: list[str]) -> Backend[Any]:
        project = self._project
        has_active_containers = bool(project.containers(one_offs=True))
        if self._need is Need.UP or (self._need >= Need.START and not has_active_containers):
            are_running = bool(project.containers())
            backend = self._workloads(takes_over=are_running or self._need is Need.UP)
            project.output.warn(
                "this project has both workloads and containers: the containers are removed, and volumes stay"
            )
            if not are_running:  # running ones stay until the builds have succeeded
                set_containers_aside(project)
            return backend
        if not (has_active_containers or self._limit):
            return self._workloads()
        project.output.warn(
            f"this project also has {', '.join(workloads)}, which this command leaves out: "
            "'up' keeps only those workloads, and 'down' removes both forms"
        )
        return self._containers()


def _find_containers(project: Project, services: Collection[str]) -> bool:
    """Fill in the project, if it has containers that were made from this folder's files."""
    if not (containers := project_containers(project.layout)):
        return False
    try:
        definition = load_definition(project.choice, services)
    except DevError:  # ``locate`` reports it, unless -p names a project of other files
        return False
    if not definition or not (place := find_place(containers, definition)):
        return False
    project.definition, project.name, project.place = definition, definition.name, place
    return True


def _running_services(project: Project) -> list[str]:
    """Return the services that run as containers of either Compose. Without an engine there are none."""
    with contextlib.suppress(NoEngineError):
        return sorted({container.service for container in project.containers()})
    return []


def _is_watched_as_workloads(project: Project, watched: "Creation") -> bool:
    """Whether a project that belongs on the engine is watched as workloads. A note then says why."""
    from sextant._compose.watching.rules import obstacle

    assert project.definition is not None, "a command that creates containers has files"
    if project.asks_for_workloads():
        reason = "it asks for them"
    elif not (reason := obstacle(project, watched.chosen(project.definition))):
        return False
    show(f"note: this project is watched as Kubernetes workloads, as {reason}", err=True)
    if project.containers(all=True, one_offs=True):
        change = "after the build, its containers are replaced, and their files outside volumes are set aside"
        show(f"note: {change}; 'watch --no-up' keeps the containers", err=True)
    return True
