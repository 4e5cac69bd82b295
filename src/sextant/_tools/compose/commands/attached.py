"""An ``up`` without ``--detach``.

The main thread prints the output and sees the exits. One thread starts the services meanwhile, and another stops them
after a signal, or after an exit that aborts the command.
"""

import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Annotated

from sextant._shared.foundation import exit_codes
from sextant._tools.compose.backend import Exit, Service
from sextant._tools.compose.containers.backend import ContainerBackend
from sextant._tools.compose.context import Context
from sextant._tools.compose.creation import Creation
from sextant._tools.compose.engine.project import Container
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Flag, NoColor, NoLogPrefix
from sextant._tools.compose.output import show
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.signals import ENDING, handling
from sextant._tools.compose.steps.starting import Starter
from sextant._tools.compose.steps.stopping import stop_services
from sextant._tools.compose.threads import Background

_LAST_EVENTS_SECONDS = 0.5
"""How long events may be on their way. This is waited out only if some container will never report an exit."""
_COMEBACK_SECONDS = 1.0
"""How long the last container may take to run again, if another command restarts it."""


@dataclass(frozen=True, kw_only=True)
class AttachedOptions(Creation):
    """The flags of ``up`` that say whose output is printed, and which exit ends the command."""

    abort_on_container_exit: Annotated[
        bool,
        Flag("--abort-on-container-exit", "Stop all services when one exits.", excludes="abort_on_container_failure"),
    ] = False
    abort_on_container_failure: Annotated[
        bool, Flag("--abort-on-container-failure", "Stop all services when one fails.")
    ] = False
    exit_code_from: Annotated[
        str, Flag("--exit-code-from", "Exit with this service's code. Implies --abort-on-container-exit.", "SERVICE")
    ] = ""
    attach: Annotated[
        tuple[str, ...],
        Flag("--attach", "Print only this service's output; repeatable.", "SERVICE", excludes="attach_dependencies"),
    ] = ()
    no_attach: Annotated[
        tuple[str, ...], Flag("--no-attach", "Do not print this service's output; repeatable.", "SERVICE")
    ] = ()
    attach_dependencies: Annotated[bool, Flag("--attach-dependencies", "Print the output of dependencies too.")] = False
    timestamps: Annotated[bool, Flag("--timestamps", "Print the time of each line.")] = False
    no_color: NoColor = False
    no_log_prefix: NoLogPrefix = False

    def printer(self, project: Context) -> Printer:
        has_prefix = not self.no_log_prefix
        return Printer(project.output, is_coloured=not self.no_color, has_prefix=has_prefix, adds_time=self.timestamps)

    def own_services(self, started: Collection[str]) -> set[str]:
        """Return the services that the command stops when it ends: the named ones, or else all that it starts."""
        return {*self.services, self.exit_code_from} & set(started) if self.services else set(started)

    def shown_services(self, project: Context, started: Collection[str]) -> set[str]:
        if self.attach:
            return set(self.attach) - set(self.no_attach)
        candidates = started if self.attach_dependencies else self.own_services(started)
        return {name for name in candidates if name not in self.no_attach and not project.is_muted(name)}


class AttachedUp:
    """Starts services and prints their output. It stops the named ones when it is interrupted, or aborts."""

    def __init__(
        self, backend: ContainerBackend, options: AttachedOptions, services: Sequence[Service[Container]]
    ) -> None:
        self._backend = backend
        self._options = options
        self._containers = [container for service in services for container in service.containers]
        names = [service.name for service in services]
        self._own = options.own_services(names)
        self._shown = options.shown_services(backend.project, names)
        self._starter = Starter(backend, services)
        self._follower = backend.follow(
            options.printer(backend.project),
            is_watched=lambda container: container.service in self._own | self._shown,
            is_shown=lambda container: container.service in self._shown,
        )
        self._stopping: Background[None] | None = None
        self._interruptions = 0

    def run(self) -> int:
        if shown := sorted(one.short_name for one in self._containers if one.service in self._shown):
            show(f"Attaching to {', '.join(shown)}")
        self._starting = Background(self._start)
        with handling(ENDING, self._interrupt):
            code = self._follow()
            (self._stopping or self._starting).result()
        if self._interruptions:
            return exit_codes.INTERRUPTED
        if code is None and self._options.exit_code_from:
            raise RefusalError(f'service "{self._options.exit_code_from}" has no container with an exit code')
        return code or exit_codes.OK

    def _follow(self) -> int | None:
        """Print until the named services have ended. Return the exit code that counts, if any does."""
        code = None
        source = self._options.exit_code_from
        shows_others = not self._shown <= self._own
        left = {one.name for one in self._containers if one.service in self._own}
        for end in self._follower.exits(_COMEBACK_SECONDS):
            is_cause = not self._stopping and self._aborts(end)
            if is_cause:
                self._begin_stop("Aborting on container exit...")
            has_the_code = end.container.service == source if source else is_cause
            if has_the_code and code is None:
                code = end.code
            if not end.is_restarting:
                left.discard(end.container.name)
            if not left and (shows_others or self._stopping):
                break
        return code

    def _aborts(self, end: Exit[Container]) -> bool:
        options = self._options
        service = end.container.service
        if service not in self._own:
            return False
        if options.abort_on_container_failure:
            return end.code != 0
        was_awaited = not end.code and service != options.exit_code_from and self._starter.is_job(service)
        return bool(options.abort_on_container_exit or options.exit_code_from) and not was_awaited

    def _start(self) -> None:
        try:
            self._starter.start(self._options.wait_timeout)
        except Exception:
            time.sleep(_LAST_EVENTS_SECONDS)  # the output of a dependency tells why it has failed
            if not self._stopping:
                self._follower.close()
            raise

    def _interrupt(self, _: int) -> None:
        self._interruptions += 1
        if not self._stopping:
            self._begin_stop("Gracefully Stopping... press Ctrl+C again to force")
        elif self._interruptions <= 2:
            Background(self._kill)
        else:
            raise KeyboardInterrupt

    def _begin_stop(self, reason: str) -> None:
        self._stopping = Background(lambda: self._stop(reason))

    def _stop(self, reason: str) -> None:
        self._backend.project.output.event("Compose", "Stopping", reason)
        self._starter.cancel()
        try:
            first = self._own_services()
            stop_services(self._backend, first, self._options.timeout)
            self._starting.join()
            stopped = {container.name for service in first for container in service.containers}

            def was_starting(service: Service[Container]) -> bool:
                return any(one.is_active or one.name not in stopped for one in service.containers)

            stop_services(self._backend, list(filter(was_starting, self._own_services())), self._options.timeout)
        finally:
            Background(self._close_soon)

    def _close_soon(self) -> None:
        time.sleep(_LAST_EVENTS_SECONDS)
        self._follower.close()

    def _kill(self) -> None:
        containers = [one for one in self._backend.containers() if one.service in self._own]
        self._backend.kill(containers, "SIGKILL")
        self._backend.project.output.report(containers, "Killed")

    def _own_services(self) -> list[Service[Container]]:
        return [service for service in self._backend.services() if service.name in self._own]
