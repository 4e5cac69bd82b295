"""The worker: takes on the client's state, runs the command, and hands back what only the client can do."""

import atexit
import contextlib
import fcntl
import io
import locale
import os
import signal
import socket
import sys
import time
from typing import Any, NoReturn

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.platform import lifelines
from sextant._tools.cli.fork_server import protocol
from sextant._tools.cli.fork_server.guards import Guard, guard_for
from sextant._tools.cli.fork_server.handshake import Order
from sextant._tools.cli.main import main
from sextant._tools.cli.tools import shorten_exit

_FAILED_LAST_FLUSH = 120
"""Python's own exit code for that."""


def run(order: Order, connection: socket.socket) -> NoReturn:
    """Run the command, and leave by ``SystemExit``, as a new process would."""
    channel = _take_descriptors(order, connection)
    guard = guard_for(order.request["argv"], channel)
    try:
        _take_state(order.request, order.umask)
    except locale.Error:
        guard.hand_back()
    _open_streams(order.request["streams"], guard)
    guard.install()
    code = exit_codes.FAILURE
    atexit.register(lambda: _finish(code, guard, channel))  # first, so that it runs last
    try:
        main()
    except SystemExit as ending:
        code = int(ending.code or 0)
    finally:
        atexit.unregister(shorten_exit)
    sys.exit(code)


def _take_descriptors(order: Order, connection: socket.socket) -> int:
    """Give the client's descriptors their numbers, and enter its folder. Return the connection's new number."""
    os.fchdir(order.folder)
    os.close(order.folder)
    numbers, own = order.request["descriptors"], [connection.detach(), order.lifeline, *order.descriptors]
    channel, lifeline, *moved = [_move_aside(descriptor, numbers) for descriptor in own]
    for descriptor, number in zip(moved, numbers, strict=True):
        os.dup2(descriptor, number)
        os.close(descriptor)
    _die_with_client(lifeline)
    return channel


def _move_aside(descriptor: int, wanted: list[int]) -> int:
    """Return the descriptor under a number that is not ``wanted``."""
    while descriptor in wanted:
        former, descriptor = descriptor, fcntl.fcntl(descriptor, fcntl.F_DUPFD_CLOEXEC, descriptor + 1)
        os.close(former)
    return descriptor


def _die_with_client(lifeline: int) -> None:
    """Have the kernel kill this process when the pipe's writer is gone. That works even while it is stopped."""
    lifelines.arm(lifeline, os.getpid(), signal.SIGKILL)
    with contextlib.suppress(BlockingIOError):
        os.read(lifeline, 1)
        os._exit(0)


def _take_state(request: dict[str, Any], umask: int) -> None:
    environment, own = request["environment"], dict(os.environb)
    for name in own.keys() - environment.keys():
        del os.environb[name]
    os.environb.update(environment.items() - own.items())
    time.tzset()
    locale.setlocale(locale.LC_CTYPE, request["locale"])
    os.umask(umask)
    sys.argv, sys.path[:] = request["argv"], request["path"]
    sys.dont_write_bytecode = not request["writes_bytecode"]
    for number in request["ignored_signals"]:
        signal.signal(number, signal.SIG_IGN)


class _Input(io.FileIO):
    """Standard input. What is read through Python's buffer could not be handed back, so that stays unread."""

    def __init__(self, guard: Guard) -> None:
        super().__init__(0, closefd=False)
        self._guard = guard

    def fileno(self) -> int:
        self._guard.before_input()
        return super().fileno()

    def _read(self, *_: object) -> NoReturn:
        self._guard.hand_back()

    read = readall = readinto = _read


class _Output(io.FileIO):
    """Standard output or error, of which the guard may hold some back."""

    def __init__(self, descriptor: int, guard: Guard) -> None:
        super().__init__(descriptor, "w", closefd=False)
        self._guard = guard

    def write(self, data: Any) -> int:
        return len(data) if self._guard.holds(self.fileno(), data) else super().write(data)


def _open_streams(settings: list[dict[str, Any]], guard: Guard) -> None:
    """Make ``sys.stdin``, ``sys.stdout`` and ``sys.stderr`` as Python has made them in the client."""
    buffers: list[Any] = [io.BufferedReader(_Input(guard))]
    for descriptor in (1, 2):
        file = _Output(descriptor, guard)
        buffers.append(file if settings[descriptor]["write_through"] else io.BufferedWriter(file))
    for name, buffer, options in zip(("stdin", "stdout", "stderr"), buffers, settings, strict=True):
        stream = io.TextIOWrapper(buffer, newline="\n", **options)
        setattr(sys, name, stream)
        setattr(sys, f"__{name}__", stream)


def _finish(code: int, guard: Guard, channel: int) -> NoReturn:
    """Write what is left, and let the client exit. Freeing this process's memory takes longer, so that comes after."""
    try:
        for stream in (sys.stderr, sys.stdout):
            if not stream.closed:
                stream.flush()
        guard.release_output()
    except OSError as error:
        code = _FAILED_LAST_FLUSH
        with contextlib.suppress(OSError):
            os.write(2, f"error: {error}\n".encode())
    _let_go(channel)
    os.write(channel, protocol.ENDED + bytes([code % 256]))
    os._exit(code)


def _let_go(channel: int) -> None:
    """Give up all that the caller's next step may need: the ends of pipes, locks, and a folder to unmount."""
    for name in os.listdir("/proc/self/fd"):  # noqa: PTH208 - only the names count
        if int(name) != channel:
            with contextlib.suppress(OSError):  # the listing's own is closed already
                os.close(int(name))
    os.chdir("/")
