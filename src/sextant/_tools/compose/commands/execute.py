"""``exec`` and ``attach``."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from sextant._tools.compose.context import Context, assignments
from sextant._tools.compose.dispatch import open_containers, open_project
from sextant._tools.compose.flags import Argument, Flag, Index, OneService, wants_terminal
from sextant._tools.compose.requests import Process
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.steps.selecting import running_container

Words = Annotated[tuple[str, ...], Argument()]


@dataclass(frozen=True, kw_only=True)
class ProcessOptions:
    """The flags of ``exec`` and ``run`` that describe the process."""

    detach: Annotated[bool, Flag("-d --detach", "Run it in the background.")] = False
    env: Annotated[tuple[str, ...], Flag("-e --env", "Set a variable; repeatable.", "NAME[=VALUE]")] = ()
    user: Annotated[str, Flag("-u --user", "Run it as this user.", "USER[:GROUP]")] = ""
    workdir: Annotated[str, Flag("-w --workdir", "Run it in this folder.", "PATH")] = ""
    no_tty: Annotated[bool | None, Flag("-T --no-tty --no-TTY", "Give it no terminal.")] = None
    tty: Annotated[bool | None, Flag("-t --tty", "Give it a terminal.  [default: if this command has one]")] = None
    interactive: Annotated[bool, Flag("-i --interactive", "Pass standard input on, unless =false.")] = True

    def __post_init__(self) -> None:
        self._wants_terminal()  # a contradiction is refused before a cluster is started

    def process(self, project: Context, command: Sequence[str]) -> Process:
        env = assignments(project, self.env)
        return Process(command, env, self.user, self.workdir, self.interactive, self._wants_terminal(), self.detach)

    def _wants_terminal(self) -> bool:
        return wants_terminal(tty=self.tty, no_tty=self.no_tty, reads_stdin=self.interactive and not self.detach)


@dataclass(frozen=True, kw_only=True)
class ExecOptions(ProcessOptions):
    privileged: Annotated[bool, Flag("--privileged", "Give it all capabilities.")] = False
    index: Index = 0
    service: OneService
    command: Words


def execute(settings: Settings, options: ExecOptions) -> int:
    with open_project(settings, [options.service]) as backend:
        container = running_container(backend, options.service, options.index)
        process = options.process(backend.project, options.command)
        return backend.execute(container, process._replace(is_privileged=options.privileged))


@dataclass(frozen=True, kw_only=True)
class AttachOptions:
    detach_keys: Annotated[
        str | None, Flag("--detach-keys", "The keys that leave it running.  [default: ctrl-p,ctrl-q]", "KEYS")
    ] = None
    no_stdin: Annotated[bool, Flag("--no-stdin", "Do not pass standard input on.")] = False
    sig_proxy: Annotated[bool, Flag("--sig-proxy", "Pass signals on, unless =false.")] = True
    index: Index = 0
    service: OneService


def attach(settings: Settings, options: AttachOptions) -> int:
    backend = open_containers(settings, [options.service], "attach")
    container = running_container(backend, options.service, options.index)
    return backend.attach(
        container,
        has_stdin=not options.no_stdin,
        detach_keys=options.detach_keys,
        forwards_signals=options.sig_proxy,
    )


EXEC = Command(ExecOptions, execute)
ATTACH = Command(AttachOptions, attach)
