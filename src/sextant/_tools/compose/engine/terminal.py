"""Connects this process's standard streams to a process in a container. The engine itself sees the detach keys."""

import contextlib
import os
import signal
import socket
import sys
from collections.abc import Callable, Iterable
from functools import partial

from sextant._shared.foundation.platform.terminals import raw_mode
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, STDERR, Engine, EngineError, Stream, ignoring
from sextant._tools.compose.signals import forwarding, handling
from sextant._tools.compose.threads import Background


def console_size() -> list[int] | None:
    """Return the terminal's rows and columns, as ``ConsoleSize`` takes them."""
    for descriptor in filter(os.isatty, (1, 0)):
        size = os.get_terminal_size(descriptor)
        return [size.lines, size.columns]
    return None


def attach_to(engine: Engine, container_id: str, *, has_stdin: bool, detach_keys: str | None = None) -> Stream:
    """Attach to a container's main process. Before its start, no byte is lost."""
    params = {"stream": True, "stdin": has_stdin, "stdout": True, "stderr": True, "detachKeys": detach_keys}
    return engine.hijack(f"/containers/{container_id}/attach", params)


def write_frames(frames: Iterable[tuple[int, bytes]]) -> None:
    for number, data in frames:
        output = sys.stderr.buffer if number == STDERR else sys.stdout.buffer
        output.write(data)
        output.flush()


def copy_output(stream: Stream) -> None:
    for batch in stream.frames():
        write_frames(batch)


def relay(
    engine: Engine,
    stream: Stream,
    process: str,
    *,
    has_stdin: bool,
    has_terminal: bool,
    copy: Callable[[Stream], None] = copy_output,
) -> None:
    """Copy input and output until the ``process``, ``/containers/ID`` or ``/exec/ID``, ends or the user detaches."""
    with stream, contextlib.ExitStack() as restore:
        if has_terminal:
            if has_stdin and os.isatty(0):
                restore.enter_context(raw_mode())
            resize = partial(_resize, engine, process)
            restore.enter_context(handling([signal.SIGWINCH], lambda _: Background(resize)))
            Background(resize)
        if has_stdin:
            Background(partial(_copy_input, sys.stdin.fileno(), stream.connection))
        copy(stream)


def forwarding_signals(
    engine: Engine, container_id: str, *, kills_at_third: bool = False
) -> contextlib.AbstractContextManager[None]:
    def send(number: signal.Signals) -> None:
        with ignoring(NOT_FOUND, CONFLICT):  # it has just ended
            engine.post(f"/containers/{container_id}/kill", {"signal": number.value})

    return forwarding(send, kills_at_third=kills_at_third)


def _resize(engine: Engine, process: str) -> None:
    if size := console_size():
        with contextlib.suppress(EngineError):  # the process has ended
            engine.post(f"{process}/resize", {"h": size[0], "w": size[1]})


def _copy_input(descriptor: int, connection: socket.socket) -> None:
    try:
        while piece := os.read(descriptor, 1 << 16):
            connection.sendall(piece)
    finally:
        connection.shutdown(socket.SHUT_WR)
