"""The worker: takes on the client's state, runs the command, and hands back what only the client can do.

It learns of such a step from Python's audit events, which come before the step. So no command needs to know of this.
"""

import atexit
import contextlib
import fcntl
import io
import locale
import os
import signal
import socket
import stat
import sys
import time
from collections.abc import Callable
from typing import Any, NoReturn

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.fork_server import commands, protocol
from sextant._tools.cli.fork_server.handshake import Order
from sextant._tools.cli.main import main
from sextant._tools.cli.tools import shorten_exit

_NEW_PROCESS = frozenset({"subprocess.Popen", "os.exec", "os.posix_spawn", "os.spawn", "os.system", "os.fork"})
"""A child, such as a credential plug-in, may ask at the terminal, and the worker has none."""
_WORK_OF_UP = frozenset({"sextant.engine.change", "tempfile.mkdtemp", "tempfile.mkstemp"})
_PLAIN_UP_SECONDS = 0.5
"""After this time ``up`` is taken to be waiting for a service, and its user should see that."""
_FAILED_LAST_FLUSH = 120
"""Python's own exit code for that."""

type HandBack = Callable[[], NoReturn]


class _Held:
    """Output that is held back, so that a command that is handed back does not print it twice.

    That is all output of a plain ``up``. Another command's warnings wait until it connects or writes its result.
    """

    def __init__(self, *, is_up: bool) -> None:
        self.is_up = is_up
        self.is_released = False
        self.pieces: list[tuple[int, bytes]] = []

    def release(self) -> None:
        pieces, self.pieces, self.is_released = self.pieces, [], True
        for descriptor, data in pieces:
            with open(descriptor, "wb", closefd=False) as file:
                file.write(data)


def run(order: Order, connection: socket.socket) -> NoReturn:
    """Run the command, and leave by ``SystemExit``, as a new process would."""
    channel = _take_descriptors(order, connection)

    def hand_back() -> NoReturn:
        os.write(channel, protocol.HANDED_BACK)
        os._exit(0)

    try:
        _take_state(order.request, order.umask)
    except locale.Error:
        hand_back()
    held = _Held(is_up=commands.is_plain_up(sys.argv))
    _open_streams(order.request["streams"], hand_back, held)
    if held.is_up:
        signal.signal(signal.SIGALRM, lambda *_: hand_back())
        signal.setitimer(signal.ITIMER_REAL, _PLAIN_UP_SECONDS)
    sys.addaudithook(_guard(hand_back, held))
    code = exit_codes.FAILURE
    atexit.register(lambda: _finish(code, held, channel))  # first, so that it runs last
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
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC | os.O_NONBLOCK)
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
    """Standard input, which must stay unread for the client."""

    def __init__(self, hand_back: HandBack) -> None:
        super().__init__(0, closefd=False)
        self._hand_back = hand_back

    def _use(self, *_: object) -> NoReturn:
        self._hand_back()

    read = readall = readinto = fileno = _use


class _HeldOutput(io.FileIO):
    """Standard output or error, which only collects until ``held`` is released."""

    def __init__(self, descriptor: int, held: _Held) -> None:
        super().__init__(descriptor, "w", closefd=False)
        self._held = held

    def write(self, data: Any) -> int:
        if self.fileno() == 1 and not self._held.is_up:
            self._held.release()
        if self._held.is_released:
            return super().write(data)
        self._held.pieces.append((self.fileno(), bytes(data)))
        return len(data)


def _open_streams(settings: list[dict[str, Any]], hand_back: HandBack, held: _Held) -> None:
    """Make ``sys.stdin``, ``sys.stdout`` and ``sys.stderr`` as Python has made them in the client."""
    buffers: list[Any] = [io.BufferedReader(_Input(hand_back))]
    for descriptor in (1, 2):
        file = _HeldOutput(descriptor, held)
        buffers.append(file if settings[descriptor]["write_through"] else io.BufferedWriter(file))
    for name, buffer, options in zip(("stdin", "stdout", "stderr"), buffers, settings, strict=True):
        stream = io.TextIOWrapper(buffer, newline="\n", **options)
        setattr(sys, name, stream)
        setattr(sys, f"__{name}__", stream)


def _finish(code: int, held: _Held, channel: int) -> NoReturn:
    """Write what is left, and let the client exit. Freeing this process's memory takes longer, so that comes after."""
    signal.setitimer(signal.ITIMER_REAL, 0)
    try:
        for stream in (sys.stderr, sys.stdout):
            if not stream.closed:
                stream.flush()
        held.release()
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


def _guard(hand_back: HandBack, held: _Held) -> Callable[[str, tuple[Any, ...]], None]:
    is_up = held.is_up
    refused = _NEW_PROCESS | _WORK_OF_UP if is_up else _NEW_PROCESS

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event in refused or (event == "open" and _is_pipe_or_device(arguments[0])):
            hand_back()
        if is_up and event == "socket.__new__" and arguments[1] in (socket.AF_INET, socket.AF_INET6):
            hand_back()  # the API server or a registry
        if not is_up and event == "socket.connect":
            held.release()

    return audit


def _is_pipe_or_device(path: Any) -> bool:
    """Whether this is a terminal, or something else that can be read only once."""
    if isinstance(path, int) or os.fsdecode(path) == os.devnull:
        return False
    try:
        mode = os.stat(path).st_mode  # noqa: PTH116 - it may be bytes
    except OSError, ValueError:
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISCHR(mode)
