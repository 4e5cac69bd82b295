"""The ``Backend`` of a project whose services are containers of the Docker engine.

The everyday commands must start quickly, so a method imports what only it needs.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose import running_marks
from sextant._tools.compose.backend import AnonymousVolumes, History, Service
from sextant._tools.compose.containers import describing
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.docker_host import default_ps_format
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, ignoring
from sextant._tools.compose.engine.follower import Follower, log_query, open_log
from sextant._tools.compose.engine.lifecycle import ContainerLifecycle, services_of
from sextant._tools.compose.engine.lines import print_stream
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.requests import Copy, Event, Image, Process, Run, TakeDown, Usage
from sextant._tools.compose.threads import in_parallel

if TYPE_CHECKING:
    from sextant._tools.compose.convergence.creation import Convergence
    from sextant._tools.compose.convergence.takeover import Takeover
    from sextant._tools.compose.creation import Creation


class ContainerBackend(ContainerLifecycle):
    """``Backend`` documents the methods that workloads have too. A ``takeover`` ends those of ``dev``."""

    ps_headers: Mapping[str, str] = describing.PS_HEADERS
    _convergence: Convergence
    """That of the last ``create``, which knows how to make a one-off."""

    def __init__(self, project: Project, inherited: Sequence[str] = (), takeover: Takeover | None = None) -> None:
        super().__init__(project)
        self._takeover = takeover
        self.inherited = inherited
        """The services that ran as workloads, and so must run when the command ends."""

    def chosen(self, definition: Definition, creation: Creation) -> list[str]:
        """Return the services that the command asks for, and the inherited ones."""
        inherited = [name for name in self.inherited if name in definition.services]
        return list(dict.fromkeys([*creation.chosen(definition), *inherited]))

    def with_inherited_dependencies(self, names: Sequence[str]) -> list[str]:
        """Add what the inherited among ``names`` require, as they may mount its volumes. It need not start."""
        assert self.project.definition is not None, "a command that creates containers has files"
        inherited = [name for name in names if name in self.inherited]
        needed = self.project.definition.with_dependencies(inherited, only_required=True)
        return list(dict.fromkeys([*names, *needed]))

    def end_workloads(self, grace_seconds: int | None) -> None:
        """Remove the workloads that the project is being taken over from, if it still has them."""
        if self._takeover:
            self._takeover.remove_workloads(grace_seconds)
            self._takeover = None

    def start(self, service: Service[Container], raise_if_cancelled: Callable[[], None]) -> Iterator[Container]:
        yield from super().start(service, raise_if_cancelled)
        self._remove_running_mark(service.name)

    def stop(self, service: Service[Container], grace_seconds: int | None) -> None:
        super().stop(service, grace_seconds)
        if not service.is_one_off:
            self._remove_running_mark(service.name)

    def _remove_running_mark(self, service: str) -> None:
        if self.project.place:
            running_marks.remove(self.project.layout, self.project.place, [service])

    def containers(
        self,
        services: Collection[str] = (),
        *,
        all: bool = False,  # noqa: A002 - Docker's word
        one_offs: bool = False,
    ) -> list[Container]:
        return self.project.containers(services, all=all, one_offs=one_offs)

    def services(self) -> list[Service[Container]]:
        return services_of(self.project.containers(all=True))

    def describe(self, container: Container, *, is_whole: bool) -> JSONObject:
        return describing.row_of(container, is_whole=is_whole)

    def default_ps_format(self) -> str:
        return default_ps_format()

    def ports(self, container: Container) -> list[JSONObject]:
        return describing.publishers(container)

    def image(self, container: Container) -> Image:
        return describing.image_of(self.project, container)

    def volumes(self, services: Collection[str]) -> list[JSONObject]:
        """Return the named volumes that the ``services`` mount, or else all, with the fields of ``volumes``."""
        return describing.volume_rows(self.project, services)

    def usage(self, container: Container) -> Usage | None:
        """Measure a container for about a second. Return None if it is gone."""
        return describing.measure(self.project, container)

    def events(self, since: float | None, until: float | None) -> Iterator[Event]:
        return describing.replica_events(self.project, since, until)

    def print_log(self, container: Container, printer: Printer, history: History) -> None:
        if log := open_log(self.project, container, log_query(history)):
            print_stream(printer, container.short_name, log)

    def follow(
        self,
        printer: Printer,
        is_watched: Callable[[Container], bool],
        is_shown: Callable[[Container], bool],
        history: History | None = None,
    ) -> Follower:
        if history is not None:
            return Follower(self.project, printer, is_watched, is_shown, log_query(history))
        if not self.project.place:  # it tells the project's future containers from a namesake's
            from sextant._tools.compose.convergence.cluster.records import reserve_names

            self.project.place = reserve_names(self.project)
        self.printer = printer
        return Follower(self.project, printer, is_watched, is_shown)

    def wait(self, container: Container) -> int:
        """Wait for the end of a container's run, and return its exit code."""
        return int(self.project.engine.post(f"{container.path}/wait")["StatusCode"])

    def create(self, creation: Creation) -> list[Service[Container]]:
        """Get the approvals and images of the chosen services, and make or replace their containers. Start none."""
        with self.creating(creation) as services:
            return services

    @contextmanager
    def creating(self, creation: Creation) -> Iterator[list[Service[Container]]]:
        """Like ``create``, but what only tidies up goes on during the block."""
        from sextant._tools.compose.convergence.creation import Convergence

        assert self.project.definition is not None, "a command that creates containers has files"
        self.project.output.builds_use_stdout = not creation.one_off
        chosen = self.chosen(self.project.definition, creation)
        self._convergence = Convergence(self, self.with_inherited_dependencies(chosen), creation)
        with self._convergence.running() as converged:
            containers = [one for one in converged if one.service in chosen]
            for scaled_to_zero in set(self.inherited) - {one.service for one in containers}:
                self._remove_running_mark(scaled_to_zero)
            yield services_of(containers)

    def prepare_run(self, creation: Creation) -> list[Service[Container]]:
        return self.create(creation)

    def watch(self, creation: Creation, printer: Printer, *, starts: bool, keeps_dependencies: bool) -> None:
        """Sync or rebuild services as their files change, after building and starting them. This does not return.

        With ``keeps_dependencies``, a dependency that exists and has no rules need not be brought up to date.
        """
        from sextant._tools.compose.watching.loop import Watcher

        self.printer = printer
        watcher = Watcher(self, creation, printer)
        kept: set[str] = set()
        if keeps_dependencies:
            existing = {one.service for one in self.containers(all=True)}
            kept = {key for key in existing if not (creation.is_named(key) or key in self.inherited)}
        to_start = [key for key, service in watcher.services.items() if service.rules or key not in kept]
        watcher.run(to_start if starts else [], must_start=bool(self._takeover))

    def check_start(self, services: Sequence[Service[Container]]) -> None:
        """Refuse if another project has taken a container's port: its clients would reach the wrong server."""
        from sextant._tools.compose.ports import lost_ports

        others = [one.summary for one in self.project.others()]
        for container in _containers_of(services):
            if lost := lost_ports(container.summary, others):
                raise RefusalError(
                    f"Bind for 127.0.0.1:{lost[0]} failed: port is already allocated; 'up' takes another"
                )

    def restart_all(self, services: Sequence[Service[Container]], grace_seconds: int | None) -> None:
        from sextant._tools.compose.steps.restarting import restart_in_place

        restart_in_place(self, services, lambda container: self.restart(container, grace_seconds))

    def kill(self, containers: Sequence[Container], signal: str) -> None:
        def kill_one(container: Container) -> None:
            with ignoring(NOT_FOUND, CONFLICT):  # it has just ended
                self.project.engine.post(f"{container.path}/kill", {"signal": signal})

        in_parallel(kill_one, containers)

    def removing(
        self, services: Sequence[Service[Container]], volumes: AnonymousVolumes
    ) -> AbstractContextManager[None]:
        """Enclose the calls of ``stop`` and ``remove``, and tidy up afterwards."""
        from sextant._tools.compose.containers.removing import removing

        return removing(self.project, _containers_of(services), volumes)

    def taking_down(self, services: Sequence[Service[Container]], request: TakeDown) -> AbstractContextManager[None]:
        from sextant._tools.compose.containers.removing import taking_down

        return taking_down(self.project, _containers_of(services), request)

    def execute(self, container: Container, process: Process) -> int:
        from sextant._tools.compose.containers.executing import execute

        return execute(self.project, container, process)

    def run(self, request: Run) -> int:
        from sextant._tools.compose.containers.one_offs import run

        return run(self.project, self._convergence, request)

    def attach(self, container: Container, *, has_stdin: bool, detach_keys: str | None, forwards_signals: bool) -> int:
        from sextant._tools.compose.containers.executing import attach

        return attach(
            self.project, container, has_stdin=has_stdin, detach_keys=detach_keys, forwards_signals=forwards_signals
        )

    def copy_in(self, container: Container, copy: Copy) -> None:
        from sextant._tools.compose.containers.copying import copy_in

        copy_in(self.project.engine, container, copy)

    def copy_out(self, container: Container, copy: Copy) -> None:
        from sextant._tools.compose.containers.copying import copy_out

        copy_out(self.project.engine, container, copy)


def _containers_of(services: Sequence[Service[Container]]) -> list[Container]:
    return [container for service in services for container in service.containers]
