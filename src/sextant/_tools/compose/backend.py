"""What Compose's commands need of a project, where they work on containers and on the workloads of ``dev`` alike.

A command chooses the services, puts them in order, waits for conditions and prints the progress. A backend only acts on
one service or container, and reports its state in Docker's terms. ``containers.backend`` and ``workloads.backend`` are
the two implementations, and ``dispatch`` finds the one that a project has. Most commands need the first.

All calls block, and several threads may make them at once. Upstream counterpart: Compose's ``api.Compose``.
"""

import enum
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, NamedTuple, Protocol

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.context import Context
from sextant._tools.compose.printer import Printer

if TYPE_CHECKING:
    from sextant._tools.compose.creation import Creation
    from sextant._tools.compose.requests import Copy, Process, Run, TakeDown


class Container(Protocol):
    """A container as it was when it was listed. A replica has a ``number`` from 1, and a one-off of ``run`` has 0."""

    @property
    def id(self) -> str: ...
    @property
    def name(self) -> str: ...
    @property
    def short_name(self) -> str: ...
    @property
    def service(self) -> str: ...
    @property
    def number(self) -> int: ...
    @property
    def is_one_off(self) -> bool: ...
    @property
    def state(self) -> str: ...
    @property
    def is_active(self) -> bool: ...


type Dependencies = Mapping[str, JSONObject]
"""The entries of a ``depends_on`` in their long form, by service."""


class Service[C: Container](NamedTuple):
    """Some containers of a service, or a single one-off. A workload that is scaled to 0 is a service without any."""

    name: str
    containers: Sequence[C]
    dependencies: Dependencies
    """Those that it was made with. They count where the Compose files no longer have the service."""
    is_job: bool = False

    @property
    def is_one_off(self) -> bool:
        return any(container.is_one_off for container in self.containers)


class Status(NamedTuple):
    """The present state of a container. ``health`` is "" without a check, or starting, healthy or unhealthy."""

    name: str
    state: str
    exit_code: int = 0
    health: str = ""


class Exit[C: Container](NamedTuple):
    """The end of a container's run."""

    container: C
    code: int
    is_restarting: bool


class History(NamedTuple):
    """Which part of a log is printed. The times are Unix times."""

    tail: int | None = None
    since: float | None = None
    until: float | None = None
    has_timestamps: bool = False


class AnonymousVolumes(enum.Enum):
    """What becomes of the anonymous volumes of removed containers."""

    KEEP = enum.auto()
    """The service gets them back if it returns."""
    LEAVE_DANGLING = enum.auto()
    DELETE = enum.auto()


class Follower[C: Container](Protocol):
    """Prints containers' output through their restarts and replacements."""

    def exits(self, comeback_seconds: float = 0, *, is_endless: bool = False) -> Iterator[Exit[C]]:
        """Yield each end of a run after its last line, until all containers have ended for good, or ``close``.

        If the last one was stopped, wait ``comeback_seconds`` for it to be restarted or replaced.
        With ``is_endless``, only ``close`` ends this.
        """

    def close(self) -> None:
        """End ``exits`` after the ends that are known. Any thread or signal handler may call this."""


class Lifecycle[C: Container](Protocol):
    """The part of a backend that starts, stops and removes existing services. ``steps`` calls it in the right order."""

    @property
    def project(self) -> Context: ...

    def start(self, service: Service[C], raise_if_cancelled: Callable[[], None]) -> Iterator[C]:
        """Start the containers that do not run, and yield each once it has started."""

    def stop(self, service: Service[C], grace_seconds: int | None) -> None: ...

    def remove(self, service: Service[C], *, with_volumes: bool) -> None: ...

    def statuses(self, service: Service[C]) -> list[Status]: ...

    def subscribe(self) -> Iterator[None]:
        """Return an iterator that yields whenever ``statuses`` may have changed, from this call on."""


class Backend[C: Container](Lifecycle[C], Protocol):
    """One project in one form."""

    ps_headers: Mapping[str, str]

    # --- looking ------------------------------------------------------------------------------------------------------

    def containers(
        self,
        services: Collection[str] = (),
        *,
        all: bool = False,  # noqa: A002 - Docker's word
        one_offs: bool = False,
    ) -> list[C]:
        """Return the active or ``all`` containers of the ``services``, or else of any service. One-offs come last."""

    def services(self) -> list[Service[C]]:
        """Return all services that exist, also orphans and those of other profiles, without one-offs."""

    def describe(self, container: C, *, is_whole: bool) -> JSONObject:
        """Return a container's row of ``ps``, which has the fields of ``ps_headers``."""

    def default_ps_format(self) -> str: ...

    def ports(self, container: C) -> list[JSONObject]:
        """Return a container's ports, as ``formatting.publisher`` makes them."""

    def print_log(self, container: C, printer: Printer, history: History) -> None: ...

    def follow(
        self,
        printer: Printer,
        is_watched: Callable[[C], bool],
        is_shown: Callable[[C], bool],
        history: History | None = None,
    ) -> Follower[C]:
        """Follow the replicas that are watched, and print those that are also shown.

        Without a ``history`` it attaches, so call it before the containers start. The output of hooks is printed too.
        """

    # --- changing -----------------------------------------------------------------------------------------------------

    def prepare_run(self, creation: Creation) -> list[Service[C]]:
        """Provide what the container of ``run`` needs, and return the dependencies that are to be started for it."""

    def restart_all(self, services: Sequence[Service[C]], grace_seconds: int | None) -> None:
        """Restart services in the order of their dependencies."""

    def taking_down(self, services: Sequence[Service[C]], request: TakeDown) -> AbstractContextManager[None]:
        """Enclose the calls of ``stop`` and ``remove``. Then remove the networks, and what the request asks for."""

    # --- reaching into a container ------------------------------------------------------------------------------------

    def execute(self, container: C, process: Process) -> int: ...

    def run(self, request: Run) -> int:
        """Run the one-off that ``prepare_run`` was called for. Return its exit code, or print its ID if detached."""

    def copy_in(self, container: C, copy: Copy) -> None: ...

    def copy_out(self, container: C, copy: Copy) -> None: ...
