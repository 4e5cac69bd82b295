"""The ``Backend`` of a project that ``dev`` runs as Deployments and Jobs."""

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.projects import ProjectService
from sextant._tools.compose import running_marks
from sextant._tools.compose.backend import History, Service
from sextant._tools.compose.cluster.session import Container, containers_of
from sextant._tools.compose.errors import NO_FILE, RefusalError
from sextant._tools.compose.formatting import CONTAINER_HEADERS
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.requests import Copy, Process, Run, TakeDown
from sextant._tools.compose.steps.selecting import one_off_services
from sextant._tools.compose.steps.stopping import remove, stop_and_remove, stop_services, takes_orphans
from sextant._tools.compose.threads import in_parallel
from sextant._tools.compose.workloads import describing, logs
from sextant._tools.compose.workloads.lifecycle import WorkloadLifecycle

if TYPE_CHECKING:
    from sextant._tools.compose.creation import Creation


class WorkloadBackend(WorkloadLifecycle):
    """See ``Backend`` for what each method promises."""

    ps_headers: Mapping[str, str] = CONTAINER_HEADERS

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

    def print_log(self, container: Container, printer: Printer, history: History) -> None:
        self.call(logs.print_log(self.project, container, printer, history, **logs.history_query(history)))

    def follow(
        self,
        printer: Printer,
        is_watched: Callable[[Container], bool],
        is_shown: Callable[[Container], bool],
        history: History | None = None,
    ) -> logs.PodFollower:
        return logs.PodFollower(self._cluster, printer, is_watched, is_shown, history or History())

    # --- changing -----------------------------------------------------------------------------------------------------

    def prepare_run(self, creation: Creation) -> list[Service[Container]]:
        session = self.project
        if not (own := self.call(self.workloads([creation.one_off]))):
            raise RefusalError(
                f"'sextant dev' runs this project, and has not deployed the service {creation.one_off}\n"
                "Run 'sextant dev' again, with the service's --profile if it has one, or 'sextant compose up'"
            )
        if own[0].image.startswith("sextant.local/"):
            session.output.progress("note: this runs the image that 'dev' has built last, without later edits")
        if takes_orphans(session, has_flag=creation.remove_orphans):
            ended = [one for one in one_off_services(self) if one.containers[0].state == "exited"]
            stop_and_remove(self, ended, None)
        needed = set(creation.chosen(session.definition)) - {creation.one_off} if session.definition else set()
        dependencies = [one for one in self.services() if one.name in needed and not one.is_job]  # `dev` runs the jobs
        for service in dependencies:
            session.output.report([one for one in service.containers if one.state == "running"], "Running")
        return dependencies

    def restart_all(self, services: Sequence[Service[Container]], grace_seconds: int | None) -> None:
        from sextant._tools.compose.steps.restarting import stop_and_start

        stop_and_start(self, services, grace_seconds)  # Kubernetes has no restart of a container

    @contextlib.contextmanager
    def taking_down(self, services: Sequence[Service[Container]], request: TakeDown) -> Iterator[None]:
        from sextant._tools.compose.workloads.removing import FILES_LEFT, ProjectRemoval, prepare_move, remove_images

        session = self.project
        has_left_files = False
        if session.record:
            running_marks.remove(session.layout, session.place, request.services)
            if session.definition:
                self.call(prepare_move(session, request))
            removal = ProjectRemoval(session, self._workloads_of(services), request)
            self.call(removal.begin())
            yield
            self.call(removal.end())
            self.call(removal.release_volumes())
            has_left_files = removal.has_left_files
        elif session.definition:
            yield
        elif session.given_name:
            session.output.warn(f'No resource found to remove for project "{session.name}".')
            yield
        else:
            raise RefusalError(NO_FILE)
        if request.images and session.definition and session.is_cluster_running():
            self.call(remove_images(session, session.definition, request))
        if has_left_files:
            raise RefusalError(FILES_LEFT)

    def make_way_for_containers(self, keep_files: Callable[[Container], None], grace_seconds: int | None) -> None:
        """Remove all workloads and one-offs, and leave every claim. ``keep_files`` first gets each stopped replica."""
        from sextant._tools.compose.workloads.removing import FILES_LEFT, ProjectRemoval

        services = [*self.services(), *one_off_services(self)]
        everything = TakeDown((), deletes_volumes=False, images="")
        removal = ProjectRemoval(self.project, self._workloads_of(services), everything)
        self.call(removal.begin())
        stop_services(self, services, grace_seconds)
        for container in self.containers(all=True):
            keep_files(container)
        in_parallel(partial(remove, self), services)
        self.call(removal.end())
        if removal.has_left_files:
            raise RefusalError(FILES_LEFT)

    def _workloads_of(self, services: Sequence[Service[Container]]) -> list[ProjectService]:
        return self.call(self.workloads({service.name for service in services if not service.is_one_off}))

    # --- reaching into a container ------------------------------------------------------------------------------------

    def execute(self, container: Container, process: Process) -> int:
        from sextant._tools.compose.workloads.executing import execute

        return self.call(execute(self.project, container, process))

    def run(self, request: Run) -> int:
        from sextant._tools.compose.workloads.run import run

        return run(self._cluster, request, self.call(self._require(request.service)).workload)

    def copy_in(self, container: Container, copy: Copy) -> None:
        from sextant._tools.compose.workloads.copying import copy_in

        self.call(copy_in(self.project, container, copy))

    def copy_out(self, container: Container, copy: Copy) -> None:
        from sextant._tools.compose.workloads.copying import copy_out

        self.call(copy_out(self.project, container, copy))
