"""The ``Backend`` of a project whose services are Deployments and Jobs."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from sextant._compose.backend import AnonymousVolumes, History, Service
from sextant._compose.cluster.blocking import BlockingSession, Feed
from sextant._compose.cluster.session import Container, containers_of
from sextant._compose.definition import Definition, load_definition
from sextant._compose.errors import NO_FILE, RefusalError
from sextant._compose.formatting import CONTAINER_HEADERS
from sextant._compose.overrides import scaled
from sextant._compose.printer import Printer
from sextant._compose.requests import Copy, Event, Image, Process, Run, TakeDown, Usage
from sextant._compose.steps.starting import Starter
from sextant._compose.steps.stopping import handle_orphans
from sextant._compose.workloads import describing, logs
from sextant._compose.workloads.lifecycle import WorkloadLifecycle, kill_services
from sextant._compose.workloads.pending import PendingStart, SuspendedDeployment
from sextant._project.errors import DevError
from sextant.api._projects import ProjectService, State
from sextant.foundation.jsonio import JSONObject

if TYPE_CHECKING:
    from sextant._compose.creation import Creation
    from sextant._compose.workloads.removing import Removal
    from sextant._project.pipeline.base import HandOver


class WorkloadBackend(WorkloadLifecycle):
    """See ``Backend`` for what each method promises.

    If the project has containers too, ``hand_over`` removes them once the builds have succeeded. The services that run
    there are ``inherited``: they go on as workloads, also if the command does not name them.
    """

    ps_headers: Mapping[str, str] = CONTAINER_HEADERS
    may_start_in_create = True

    def __init__(
        self, cluster: BlockingSession, hand_over: "HandOver | None" = None, inherited: Collection[str] = ()
    ) -> None:
        super().__init__(cluster)
        self._hand_over = hand_over
        self._inherited = inherited
        self._inherited_by_profile: list[str] = []
        """The inherited services whose profiles the command line does not activate."""
        self._own_runs: set[str] = set()
        """The runtime's ids of the containers that ``create`` has started itself."""
        self._has_left_files = False
        """Whether files of the services that were last removed may be left on a node."""

    # --- looking ------------------------------------------------------------------------------------------------------

    def containers(
        self,
        services: Collection[str] = (),
        *,
        all: bool = False,  # noqa: A002 - Docker's word
        one_offs: bool = False,
    ) -> list[Container]:
        found = containers_of(self.call(self.workloads()))
        if one_offs:
            found += self.call(self.project.one_offs())
        return [one for one in found if (all or one.is_active) and (not services or one.service in services)]

    def describe(self, container: Container, *, is_whole: bool) -> JSONObject:
        return self.call(describing.row_of(self.project, container, is_whole=is_whole))

    def default_ps_format(self) -> str:
        return "table"  # Docker's psFormat may have fields that workloads lack

    def ports(self, container: Container) -> list[JSONObject]:
        return self.call(describing.publishers_of(self.project, container))

    def image(self, container: Container) -> Image:
        return self.call(describing.image_of(self.project, container))

    def volumes(self, services: Collection[str]) -> list[JSONObject]:
        mounting = self.containers(services, one_offs=True) if services else None
        return self.call(describing.volume_rows(self.project, mounting))

    def usage(self, container: Container) -> Usage:
        return self.call(describing.measure(self.project, container))

    def events(self, since: float | None, until: float | None) -> Iterator[Event]:
        from sextant._compose.workloads.events import follow_events

        assert (since, until) == (None, None), "Limit.PAST_EVENTS"
        return Feed[Event](self._cluster).of(partial(follow_events, self.project))

    def print_log(self, container: Container, printer: Printer, history: History) -> None:
        self.call(logs.print_log(self.project, container, printer, history, **logs.history_query(history)))

    def follow(
        self,
        printer: Printer,
        is_watched: Callable[[Container], bool],
        is_shown: Callable[[Container], bool],
        history: History | None = None,
    ) -> logs.PodFollower:
        return logs.PodFollower(
            self._cluster,
            printer,
            is_watched,
            is_shown,
            history,
            is_starting=lambda: self._pending is not None,
            replaced=self._pending.replaced if self._pending else (),
            own_runs=self._own_runs,
        )

    def wait(self, container: Container) -> int:
        from sextant._compose.workloads.events import wait_for_exit

        return self.call(wait_for_exit(self.project, container))

    # --- creating -----------------------------------------------------------------------------------------------------

    def create(self, creation: "Creation") -> list[Service[Container]]:
        from sextant._compose.workloads import freshness

        session, names = self.project, self._begin_creation(creation)
        existing = {service.name: service for service in self.call(self.workloads())}
        is_enough = freshness.is_ready_for_one_off if creation.one_off else freshness.are_up
        if self.call(is_enough(session, names, existing, creation)):
            return self._keep([existing[name] for name in names if name != creation.one_off], existing, creation)
        if not session.definition:
            return self._deploy_folder(creation)
        from sextant._compose.workloads.deploying import deploy

        deployment = SuspendedDeployment(self._cluster, partial(deploy, session, names, creation, self._hand_over))
        self._pending = deployment.pending()
        self._note_change()
        if not self._pending:
            deployment.resume()
            return []
        self._deployment = deployment
        return self._as_services(self._pending.services)

    def watch(self, creation: "Creation", printer: Printer, *, starts: bool, keeps_dependencies: bool) -> None:
        from sextant._compose.workloads import deploying

        del printer, keeps_dependencies  # workloads have no hooks, and all of them are brought up to date
        assert starts, "Limit.NO_UP"

        async def start(pending: PendingStart) -> None:
            self._pending = pending
            self._note_change()
            starter = Starter(self, self._as_services(pending.services))
            try:
                await asyncio.to_thread(starter.start, creation.wait_timeout)
            finally:
                starter.cancel()  # if this task was cancelled
                self._pending = None

        names = self._begin_creation(creation)
        if self.project.definition:
            define = partial(self._read_files, creation)
            self.call(deploying.watch(self.project, define, names, creation, self._hand_over, start))
        else:
            self.call(deploying.deploy_folder(self.project, creation, watches=True))

    def _begin_creation(self, creation: "Creation") -> list[str]:
        """Deal with orphans, which may hold a port or a volume. Return the services to create; none without a file."""
        if not (definition := self.project.definition):
            handle_orphans(self, None, has_flag=creation.remove_orphans)
            return []
        names = creation.chosen(definition)
        inherited = [name for name in self._inherited if definition.has(name)]
        self._inherited_by_profile = [name for name in inherited if name not in definition.services]
        if self._inherited_by_profile:
            definition = self.project.definition = self._read_files(creation)
        if definition.separator != "-" and not creation.one_off:
            self.project.output.warn("--compatibility does not rename the containers of Kubernetes workloads")
        handle_orphans(self, creation.timeout, has_flag=creation.remove_orphans)
        return list(dict.fromkeys([*names, *definition.with_dependencies(inherited)]))

    def _read_files(self, creation: "Creation") -> Definition:
        """Read the Compose files again, with the profiles of the named and the inherited services active."""
        definition = load_definition(self.project.choice, [*creation.services, *self._inherited_by_profile])
        if not definition:
            raise DevError(NO_FILE)
        definition.require_complete([*(creation.services or definition.services), *self._inherited_by_profile])
        return scaled(definition, creation.scale)

    def _keep(
        self, running: Sequence[ProjectService], existing: Mapping[str, ProjectService], creation: "Creation"
    ) -> list[Service[Container]]:
        """Leave services that are up to date as they are."""
        session = self.project
        if self._hand_over:
            self.call(self._hand_over(session.layout, session.place, keeps_files=True))
        if own := existing.get(creation.one_off):
            self._one_off_objects = [own.workload]
            if not session.definition and own.image.startswith("sextant.local/"):
                session.output.progress("note: this runs the deployed image; --build takes up the edits since then")
        for service in running:
            session.report(service, "Running")
        return [service._replace(is_started=True) for service in self._as_services(running)]

    def _deploy_folder(self, creation: "Creation") -> list[Service[Container]]:
        """Deploy a project without a Compose file. That also starts it, in the order of its manifests."""
        from sextant._compose.workloads.deploying import deploy_folder

        earlier_runs = {one.id for one in self.containers(all=True)}
        self.call(deploy_folder(self.project, creation, watches=False))
        self._note_change()
        self._own_runs = {one.id for one in self.containers(all=True)} - earlier_runs
        if creation.one_off:
            self.call(self.project.require([creation.one_off]))
            self._one_off_objects = [self.call(self._require(creation.one_off)).workload]
        return [service._replace(dependencies={}, is_started=True) for service in self.services()]

    # --- starting and ending ------------------------------------------------------------------------------------------

    def check_start(self, services: Sequence[Service[Container]]) -> None:
        from sextant._project.workloads.requirements import require_mounts_of_existing

        if definition := self.project.definition:
            require_mounts_of_existing(definition.model, definition.boundary, self._workloads_of(services))

    def restarter(self) -> None:
        return None

    def kill(self, containers: Sequence[Container], signal: str) -> None:
        signalled = containers
        if signal == "SIGKILL":  # it counts as a stop: as in Docker, no restart policy undoes it
            names = {one.service for one in containers if not one.is_one_off}
            self.call(kill_services(self.project, self.call(self.workloads(names))))
            signalled = [one for one in containers if one.is_one_off]
        for container in signalled:
            if container.replica.state is State.RUNNING:
                self.call(self.project.runtime.signal(container.id, signal))
        self._note_change()

    @contextlib.contextmanager
    def removing(self, services: Sequence[Service[Container]], volumes: AnonymousVolumes) -> Iterator[None]:
        from sextant._compose.workloads.removing import FILES_LEFT, Removal

        removal = Removal(self.project, self._workloads_of(services))
        with self._during(removal):
            yield
        self.call(removal.release(volumes))
        if self._has_left_files and volumes is not AnonymousVolumes.KEEP:  # orphans do not hold up the other services
            raise RefusalError(FILES_LEFT)

    @contextlib.contextmanager
    def taking_down(self, services: Sequence[Service[Container]], request: TakeDown) -> Iterator[None]:
        from sextant._compose.workloads.removing import FILES_LEFT, ProjectRemoval, prepare_move, remove_images

        session = self.project
        if session.record:
            if session.definition:
                self.call(prepare_move(session, request))
            with self._during(ProjectRemoval(session, self._workloads_of(services), request)):
                yield
        elif session.definition:
            yield
        elif session.given_name:
            session.output.warn(f'No resource found to remove for project "{session.name}".')
            yield
        else:
            raise RefusalError(NO_FILE)
        if request.images and session.definition and session.is_cluster_running():
            self.call(remove_images(session, session.definition, request))
        if self._has_left_files:
            raise RefusalError(FILES_LEFT)

    @contextlib.contextmanager
    def _during(self, removal: "Removal") -> Iterator[None]:
        self.call(removal.begin())
        self._has_saved_files = True
        try:
            yield
        finally:
            self._has_saved_files = False
        self.call(removal.end())
        self._note_change()
        self._has_left_files = removal.has_left_files

    def _workloads_of(self, services: Sequence[Service[Container]]) -> list[ProjectService]:
        return self.call(self.workloads({service.name for service in services if not service.is_one_off}))

    # --- reaching into a container ------------------------------------------------------------------------------------

    def execute(self, container: Container, process: Process) -> int:
        from sextant._compose.workloads.executing import execute

        return self.call(execute(self.project, container, process))

    def run(self, request: Run) -> int:
        from sextant._compose.workloads.run import run

        return run(self._cluster, request, self._one_off_objects)

    def attach(self, container: Container, *, has_stdin: bool, detach_keys: str | None, forwards_signals: bool) -> int:
        from sextant._compose.workloads.attaching import attach

        return attach(
            self._cluster, container, has_stdin=has_stdin, detach_keys=detach_keys, forwards_signals=forwards_signals
        )

    def copy_in(self, container: Container, copy: Copy) -> None:
        from sextant._compose.workloads.copying import copy_in

        self.call(copy_in(self.project, container, copy))

    def copy_out(self, container: Container, copy: Copy) -> None:
        from sextant._compose.workloads.copying import copy_out

        self.call(copy_out(self.project, container, copy))
