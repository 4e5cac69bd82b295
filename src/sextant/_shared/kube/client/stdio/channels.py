"""Connects the local terminal to a container's command."""

import asyncio
import contextlib
import os
import select
import sys
import threading
from collections.abc import AsyncGenerator
from concurrent.futures import Future
from typing import IO, NamedTuple

import orjson

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.remotecommand import END_OF_INPUT, PIECE, RESIZE, STDIN, STDOUT, Messages, communicate
from sextant._shared.kube.client.stdio.terminal import Terminal
from sextant._shared.wire.http.messages import WebSocket


class ExecError(SextantError):
    """The command could not be started, or its exit status is unknown."""


class Stdio(NamedTuple):
    """The descriptor of a command's input, if it gets any, and where its output goes."""

    stdin: int | None
    stdout: IO[bytes]
    stderr: IO[bytes]

    @classmethod
    def own(cls, *, passes_stdin: bool) -> Stdio:
        return cls(sys.stdin.fileno() if passes_stdin else None, sys.stdout.buffer, sys.stderr.buffer)


async def converse(socket: WebSocket, stdio: Stdio, *, is_raw: bool = False) -> int:
    """Relay stdio until the server sends the command's exit code, and return that."""

    def show(channel: int, content: bytes) -> None:
        output = stdio.stdout if channel == STDOUT else stdio.stderr
        output.write(content)
        output.flush()

    with Terminal(is_raw=is_raw) as terminal:
        inputs = [_sizes(terminal)] if is_raw else []
        if stdio.stdin is not None:
            inputs.append(_input(stdio.stdin))
        status = await communicate(socket, show, *inputs)
    if status is None:
        raise ExecError("the connection ended before the command's exit code arrived")
    return _exit_code(status)


def _exit_code(status: JSONObject) -> int:
    if status.get("status") == "Success":
        return exit_codes.OK
    for cause in (status.get("details") or {}).get("causes") or ():
        if cause.get("reason") == "ExitCode":
            return int(cause["message"])
    raise ExecError(str(status.get("message") or "the command could not be run"))


async def _input(descriptor: int) -> Messages:
    async with contextlib.aclosing(read_input(descriptor)) as pieces:
        async for piece in pieces:
            yield bytes([STDIN]) + piece
    yield END_OF_INPUT


async def read_input(descriptor: int) -> AsyncGenerator[bytes]:
    """Yield chunks from a descriptor as they arrive. A regular file cannot be polled and is read directly."""
    if sys.platform != "linux":  # Windows polls only sockets, and macOS's kqueue does not report a file's end
        while piece := await _read_in_thread(descriptor):
            yield piece
        return
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    try:
        loop.add_reader(descriptor, readable.set)
    except OSError:
        while piece := os.read(descriptor, PIECE):
            yield piece
        return
    try:
        while True:
            await readable.wait()
            readable.clear()
            if not select.select([descriptor], [], [], 0)[0]:  # the wake-up was for what has been read since
                continue
            piece = os.read(descriptor, PIECE)
            if not piece:
                return
            yield piece
    finally:
        loop.remove_reader(descriptor)


def _read_in_thread(descriptor: int) -> asyncio.Future[bytes]:
    """Read once, in a thread that does not keep the process from ending, as an executor's would."""
    piece: Future[bytes] = Future()
    piece.set_running_or_notify_cancel()

    def read() -> None:
        try:
            with os.fdopen(descriptor, "rb", buffering=0, closefd=False) as source:  # gives a console's text as UTF-8
                piece.set_result(source.read(PIECE))
        except OSError as error:
            piece.set_exception(error)

    threading.Thread(target=read, name="stdin", daemon=True).start()
    return asyncio.wrap_future(piece)


async def _sizes(terminal: Terminal) -> Messages:
    async for columns, rows in terminal.sizes():
        yield bytes([RESIZE]) + orjson.dumps({"Width": columns, "Height": rows})
