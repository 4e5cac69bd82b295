"""Runs a process in a container, or attaches to its main process."""

from contextlib import nullcontext
from functools import partial

from sextant._shared.foundation import exit_codes
from sextant._tools.compose.engine.client import Engine, EngineError, Stream
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.engine.terminal import attach_to, console_size, forwarding_signals, relay, write_frames
from sextant._tools.compose.errors import RefusalError, failed_start
from sextant._tools.compose.flags import require_terminal
from sextant._tools.compose.requests import Process
from sextant._tools.compose.threads import Background

_EXIT_SECONDS = 2.0
"""If a terminal's process outlives the connection by so long, the user has detached."""


class _NotStartedError(RefusalError):
    """The command of an ``exec`` could not be started."""


def execute(project: Project, container: Container, process: Process) -> int:
    engine = project.engine
    is_attached = not process.is_detached
    has_stdin = process.has_stdin and is_attached
    has_terminal = process.has_terminal and is_attached
    start = {
        "Detach": process.is_detached,
        "Tty": has_terminal,
        "ConsoleSize": console_size() if has_terminal else None,
    }
    config = {
        "Cmd": process.command,
        "Env": [f"{name}={value}" for name, value in process.env.items()],
        "User": process.user,
        "WorkingDir": process.workdir,
        "Privileged": process.is_privileged,
        "AttachStdin": has_stdin,
        "AttachStdout": is_attached,
        "AttachStderr": is_attached,
    }
    path = f"/exec/{engine.post(f'{container.path}/exec', body=config | start)['Id']}"
    try:
        if process.is_detached:
            engine.post(f"{path}/start", body=start)
            return exit_codes.OK
        stream = engine.hijack(f"{path}/start", body=start)
        relay(engine, stream, path, has_stdin=has_stdin, has_terminal=has_terminal, copy=partial(_copy, engine, path))
    except (_NotStartedError, EngineError) as error:
        return failed_start(str(error))
    return engine.get(f"{path}/json")["ExitCode"] or exit_codes.OK


def _copy(engine: Engine, path: str, stream: Stream) -> None:
    """Print the command's output. In its place the engine sends the reason why the command has not started."""
    for number, batch in enumerate(filter(None, stream.frames())):
        if number == 0 and (state := engine.get(f"{path}/json"))["ExitCode"] and not state["Pid"]:
            raise _NotStartedError(batch[0][1].decode(errors="replace").strip())
        write_frames(batch)


def attach(
    project: Project, container: Container, *, has_stdin: bool, detach_keys: str | None, forwards_signals: bool
) -> int:
    engine = project.engine
    config = engine.get(f"{container.path}/json")["Config"]
    has_stdin = config["OpenStdin"] and has_stdin
    has_terminal = config["Tty"]
    if has_stdin and has_terminal:
        require_terminal()
    with engine.stream("POST", f"{container.path}/wait", {"condition": "next-exit"}) as end:
        stream = attach_to(engine, container.id, has_stdin=has_stdin, detach_keys=detach_keys)
        with forwarding_signals(engine, container.id) if forwards_signals and not has_terminal else nullcontext():
            relay(engine, stream, container.path, has_stdin=has_stdin, has_terminal=has_terminal)
        ending = Background(end.json)
        ending.join(_EXIT_SECONDS if has_stdin and has_terminal else None)
        return exit_codes.OK if ending.is_alive() else int(ending.result()["StatusCode"])
