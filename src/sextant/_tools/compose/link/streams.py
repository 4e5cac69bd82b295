"""``docker exec``, ``logs`` and ``cp`` on a project's container. Any other container is left to Docker's client."""

import asyncio
import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Annotated, Any

from sextant._tools.compose.backend import Backend, History
from sextant._tools.compose.cluster.session import Container, Session
from sextant._tools.compose.commands.copying import RouteOptions
from sextant._tools.compose.commands.execute import ProcessOptions, Words
from sextant._tools.compose.commands.logs import HistoryOptions
from sextant._tools.compose.containers.backend import ContainerBackend
from sextant._tools.compose.dispatch import open_session
from sextant._tools.compose.engine.follower import log_query, open_log
from sextant._tools.compose.engine.project import Container as EngineContainer
from sextant._tools.compose.engine.project import Project, place_of
from sextant._tools.compose.engine.terminal import copy_output
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Argument, Flag
from sextant._tools.compose.link.containers import EngineContainerError, open_container
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.workloads.backend import WorkloadBackend
from sextant._tools.compose.workloads.logs import history_query, print_log, separate_streams


@dataclass(frozen=True, kw_only=True)
class ExecOptions(ProcessOptions):
    no_tty: bool | None = None
    tty: Annotated[bool, Flag("-t --tty", "Give it a terminal.")] = False
    interactive: Annotated[bool, Flag("-i --interactive", "Pass standard input on.")] = False
    container: Annotated[str, Argument()]
    command: Words


def execute(settings: Settings, options: ExecOptions) -> int:
    with _found(settings, options.container) as (backend, container):
        if isinstance(backend, WorkloadBackend) and container.state != "running":  # the engine has its own words
            raise RefusalError(f"container {options.container} is not running")
        return backend.execute(container, options.process(backend.project, options.command))


@dataclass(frozen=True, kw_only=True)
class LogsOptions(HistoryOptions):
    container: Annotated[str, Argument()]


def logs(settings: Settings, options: LogsOptions) -> None:
    """Print one container's log.

    Unlike ``compose logs``, this prints no names, keeps standard error apart, and ends with the present run.
    """
    history = options.history()
    with _found(settings, options.container) as (backend, container):
        if isinstance(backend, WorkloadBackend):
            backend.call(_print_streams(backend.project, container, history, follows=options.follow))
        elif log := open_log(Project(settings), container, log_query(history) | {"follow": options.follow}):
            with log:
                copy_output(log)


async def _print_streams(session: Session, container: Container, history: History, *, follows: bool) -> None:
    printer = Printer(session.output, has_prefix=False)
    query = history_query(history) | {"follow": str(follows).lower()}
    copies = (print_log(session, container, printer, history, stream=stream, **query) for stream in separate_streams())
    await asyncio.gather(*copies)


@dataclass(frozen=True, kw_only=True)
class CopyOptions(RouteOptions):
    quiet: Annotated[bool, Flag("-q --quiet")] = False


def copy(settings: Settings, options: CopyOptions) -> None:
    route = options.route()
    with _found(settings, route.owner) as (backend, container):
        route.take(backend, container)


@contextlib.contextmanager
def _found(settings: Settings, name: str) -> Iterator[tuple[Backend[Any], Any]]:
    """Yield a container of any project, and the backend that has it."""
    with contextlib.closing(open_session(settings)) as cluster:
        found: tuple[Backend[Any], Container | EngineContainer]
        try:
            found = WorkloadBackend(cluster), cluster.call(open_container(cluster.session, name))
        except EngineContainerError as error:
            if not place_of(error.summary):
                raise
            found = ContainerBackend(Project(settings)), EngineContainer(error.summary)
        yield found


EXEC = Command(ExecOptions, execute)
LOGS = Command(LogsOptions, logs)
CP = Command(CopyOptions, copy)
