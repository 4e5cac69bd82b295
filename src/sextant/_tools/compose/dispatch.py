"""Finds a command's project, and gives the command a backend for it.

``compose`` makes containers, and ``dev`` makes Kubernetes workloads. A few commands reach those workloads too.

If the engine has containers from this folder under the project's name, that identifies the project, and nothing else
is imported. Otherwise the API server tells which record is the project's, and whether it has workloads.
"""

import contextlib
import enum
from collections.abc import Callable, Collection, Coroutine, Iterator
from typing import TYPE_CHECKING, Any

from sextant._tools.compose import running_marks
from sextant._tools.compose.backend import Backend
from sextant._tools.compose.containers.backend import ContainerBackend
from sextant._tools.compose.definition import load_definition, with_running
from sextant._tools.compose.docker_host import require_this_machine
from sextant._tools.compose.engine.client import EngineError
from sextant._tools.compose.engine.project import Project, find_place, project_containers
from sextant._tools.compose.errors import NO_FILE_TO_RUN, NoContainersError, RefusalError, RunByDevError
from sextant._tools.compose.settings import Settings
from sextant._tools.project.errors import DevError

if TYPE_CHECKING:
    from sextant._tools.compose.cluster.blocking import BlockingSession
    from sextant._tools.compose.cluster.session import Session


class Need(enum.IntEnum):
    """What a command needs of the cluster. Each member includes the earlier ones."""

    LOOK = enum.auto()
    """It acts on what runs. A stopped cluster stays so."""
    WAKE = enum.auto()
    """It starts a cluster that is stopped."""
    CREATE = enum.auto()
    """It makes containers, so it starts a cluster even if there is none yet."""


@contextlib.contextmanager
def open_project(settings: Settings, services: Collection[str], need: Need = Need.LOOK) -> Iterator[Backend[Any]]:
    """Yield the backend of a project with the ``services``, for a command that also works on ``dev``'s workloads."""
    with contextlib.closing(_Finder(settings, services, need)) as finder:
        yield finder.workloads() if finder.is_run_by_dev() else finder.containers()


@contextlib.contextmanager
def open_all_forms(settings: Settings, services: Collection[str]) -> Iterator[list[Backend[Any]]]:
    """Yield a backend for each form that a project has, for ``down``. The containers are last."""
    with contextlib.closing(_Finder(settings, services, Need.WAKE)) as finder:
        if finder.has_containers and finder.has_workloads:
            yield [finder.workloads(), ContainerBackend(finder.project)]
        else:
            yield [finder.containers() if finder.belongs_on_engine() else finder.workloads()]


def open_containers(
    settings: Settings, services: Collection[str], command: str, need: Need = Need.LOOK
) -> ContainerBackend:
    """Return the backend for a ``command``, such as ``stop``, that is refused while ``dev`` runs the project."""
    with contextlib.closing(_Finder(settings, services, need)) as finder:
        if finder.is_run_by_dev():
            raise RunByDevError(command)
        return finder.containers()


def open_for_up(settings: Settings, services: Collection[str], *, removes_orphans: bool = False) -> ContainerBackend:
    """Return a backend that takes the project over from ``dev``, if need be, when it creates containers."""
    with contextlib.closing(_Finder(settings, services, Need.CREATE)) as finder:
        finder.require_containers_possible()
    project = finder.project
    interrupted = running_marks.read(project.layout, project.place) if project.place else []
    if not finder.has_workloads:
        return ContainerBackend(project, _inherit(project, services, interrupted))
    from sextant._tools.compose.convergence.takeover import Takeover

    takeover = Takeover(project)
    inherited = _inherit(project, services, [*interrupted, *takeover.running])
    takeover.prepare(removes_orphans=removes_orphans)
    return ContainerBackend(project, inherited, takeover)


def _inherit(project: Project, named: Collection[str], running: Collection[str]) -> list[str]:
    """Return those of the ``running`` services that the Compose files have, and activate them."""
    assert project.definition is not None, "only a project with Compose files gets containers"
    if inherited := sorted(filter(project.definition.has, set(running))):
        project.definition = with_running(project.definition, project.choice, named, inherited)
        project.definition.require_complete(inherited)
    return inherited


def open_session(settings: Settings) -> BlockingSession:
    """Return a session with the API server. The caller closes it."""
    from sextant._tools.compose.cluster.blocking import BlockingSession
    from sextant._tools.compose.cluster.session import Session

    require_this_machine()
    return BlockingSession(Session(settings))


def run_in_session[Result](settings: Settings, work: Callable[[Session], Coroutine[Any, Any, Result]]) -> Result:
    """Run the coroutine of a command that does not depend on who runs a project."""
    with contextlib.closing(open_session(settings)) as cluster:
        return cluster.call(work(cluster.session))


class _Finder:
    """Looks a project up. A restored snapshot or Docker Compose can leave it with both containers and workloads."""

    def __init__(self, settings: Settings, services: Collection[str], need: Need) -> None:
        require_this_machine()
        self.project = Project(settings)
        self._services = services
        self._need = need
        self._cluster: BlockingSession | None = None
        try:
            self._look_up()
        except BaseException:
            self.close()
            raise

    def is_run_by_dev(self) -> bool:
        """Whether the project has workloads, and no container that runs."""
        return self.has_workloads and not (self.has_containers and self.project.containers(one_offs=True))

    def belongs_on_engine(self) -> bool:
        """Whether the engine has all that is left of a project. Without Compose files, that is seldom so."""
        project = self.project
        if self.has_workloads or not project.has_engine:
            return False
        return bool(self.has_containers or project.definition or project.networks() or project.volumes())

    def containers(self) -> ContainerBackend:
        project = self.project
        if self._need is Need.CREATE:
            self.require_containers_possible()
        if self.has_workloads:
            project.output.warn(
                "this project also has workloads of 'sextant dev', which this command leaves out: "
                "'up' removes them, and keeps their volumes"
            )
        if not project.definition and self._services:
            self._require_services_of_containers()
        self.close()
        return ContainerBackend(project)

    def workloads(self) -> Backend[Any]:
        from sextant._tools.compose.workloads.backend import WorkloadBackend

        if not (cluster := self._cluster):
            cluster = self._open_session()
            cluster.call(cluster.session.find(self._services, creates=False, wakes=False, runs=False))
        if self._services and not cluster.session.definition:
            cluster.call(cluster.session.require(self._services))
        return WorkloadBackend(cluster)

    def require_containers_possible(self) -> None:
        """Raise if containers cannot run the project."""
        if not self.project.definition:
            raise RefusalError(NO_FILE_TO_RUN)
        if not self.project.has_engine:
            raise NoContainersError("this machine's node has no Docker engine")
        if self._cluster and not self.has_containers:
            from sextant._tools.compose.obstacles import require_no_obstacle

            self._cluster.call(require_no_obstacle(self._cluster.session))

    def close(self) -> None:
        if cluster := self._cluster:
            self._cluster = None
            cluster.close()

    def _look_up(self) -> None:
        project = self.project
        creates = self._need is Need.CREATE
        if _find_containers(project, self._services):
            if project.definition and creates:
                project.definition.require_complete(self._services)
            self.has_containers = True
            self.has_workloads = _has_workloads(project)
            return
        from sextant._tools.compose.locating import locate

        cluster = self._open_session()
        search = locate(project, cluster.session, self._services, creates=creates, wakes=self._need >= Need.WAKE)
        self.has_workloads = cluster.call(search)
        self.has_containers = bool(project.containers(all=True, one_offs=True))

    def _open_session(self) -> BlockingSession:
        self._cluster = open_session(self.project.settings)
        self._cluster.session.output = self.project.output
        return self._cluster

    def _require_services_of_containers(self) -> None:
        containers = self.project.containers(all=True, one_offs=True)
        known = sorted({one.service for one in containers})
        for name in self._services:
            if name not in known:
                listed = ", ".join(known) or "none"
                raise RefusalError(f"no such service: {name}\nthe project {self.project.name} has: {listed}")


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


def _has_workloads(project: Project) -> bool:
    """Ask the engine, which answers sooner than the API server, whether a project has workloads."""
    assert project.place is not None, "it has containers"
    name, namespace = project.place
    try:
        return bool(project.engine.get("/sextant/workloads", {"project": name, "namespace": namespace}))
    except EngineError as error:
        project.output.warn(f"whether this project also has Kubernetes workloads is not known: {error}")
        return False
