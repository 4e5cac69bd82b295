"""Decides when a worker hands its command back, and holds output so that the client does not print it again.

A guard learns of a step from Python's audit events, which come before the step. So no command needs to know of this.
"""

import contextlib
import os
import socket
import stat
import sys
import threading
from typing import Any, NoReturn, override

from sextant._tools.cli.fork_server import commands, protocol

_NEW_PROCESS = frozenset({"subprocess.Popen", "os.exec", "os.posix_spawn", "os.spawn", "os.system", "os.fork"})
_CHANGE = "sextant.engine.change"
_HOLD_SECONDS = 0.5
"""After this time the user of ``up`` should see what it is waiting for."""


class Guard:
    """For a command that only reads. Its warnings are held until it connects or writes its result."""

    def __init__(self, channel: int) -> None:
        self._channel = channel
        self._held: list[tuple[int, bytes]] | None = []
        self._writing = threading.RLock()

    def install(self) -> None:
        sys.addaudithook(self._audit)

    def hand_back(self) -> NoReturn:
        os.write(self._channel, protocol.HANDED_BACK)
        os._exit(0)

    def before_input(self) -> None:
        """Let the command use the descriptor of its input, or hand it back."""
        self.hand_back()

    def holds(self, descriptor: int, data: bytes) -> bool:
        """Keep some output for later, and return True; or return False if it is to be written now."""
        if self._is_result(descriptor):
            self.release_output()
        with self._writing:
            if self._held is not None:
                self._held.append((descriptor, bytes(data)))
            return self._held is not None

    def release_output(self) -> None:
        with self._writing:
            held, self._held = self._held, None
            for descriptor, data in held or ():
                with open(descriptor, "wb", closefd=False) as file:
                    file.write(data)

    def _is_result(self, descriptor: int) -> bool:
        return descriptor == 1

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if _needs_client(event, arguments):
            self.hand_back()
        if event == "socket.connect":
            self.release_output()


class _ExecGuard(Guard):
    """For ``compose exec``. Once that has made its process, the worker keeps it, and passes the input on itself."""

    def __init__(self, channel: int) -> None:
        super().__init__(channel)
        self._has_begun = False
        self._has_terminal = False

    @override
    def before_input(self) -> None:
        """Wait until the client is in the foreground. The kernel stops no process for using another's terminal."""
        if not self._has_begun:
            self.hand_back()
        if not self._has_terminal and os.isatty(0):
            self._has_terminal = True
            os.write(self._channel, protocol.WANTS_TERMINAL)
            os.read(self._channel, 1)

    @override
    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if self._has_begun:
            return
        is_for_a_pod = event == "socket.__new__" and arguments[1] in (socket.AF_INET, socket.AF_INET6)
        if is_for_a_pod or _needs_client(event, arguments):
            self.hand_back()
        if event == _CHANGE:
            self._has_begun = True
            self.release_output()


class _UpGuard(Guard):
    """For ``compose up -d``. Its output is held until it changes something or starts a builder, or has taken long.

    Its questions and logins nearly always come before that. After a later one, the client repeats lines of progress.
    """

    @override
    def install(self) -> None:
        super().install()
        timer = threading.Timer(_HOLD_SECONDS, self._show_progress)
        timer.daemon = True
        timer.start()

    def _show_progress(self) -> None:
        with contextlib.suppress(OSError):  # the command's next write meets it too
            self.release_output()

    @override
    def _is_result(self, descriptor: int) -> bool:
        return False

    @override
    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        is_builder = event == "subprocess.Popen" and _starts_new_session()
        if is_builder or event == _CHANGE:
            self._show_progress()
        elif _needs_client(event, arguments):
            self.hand_back()


def guard_for(argv: list[str], channel: int) -> Guard:
    if commands.is_exec(argv):
        return _ExecGuard(channel)
    return _UpGuard(channel) if commands.is_detached_up(argv) else Guard(channel)


def _needs_client(event: str, arguments: tuple[Any, ...]) -> bool:
    """Whether a step opens a pipe or a terminal, or starts a child, which may need the terminal too."""
    return event in _NEW_PROCESS or (event == "open" and _is_pipe_or_device(arguments[0]))


def _starts_new_session() -> bool:
    """Whether the child that ``subprocess`` is starting would have no terminal in the client either.

    The audit event does not say that, so it is read from the function that has raised it. If it is not there: no.
    """
    return bool(sys._getframe(2).f_locals.get("start_new_session"))  # noqa: SLF001 - documented, despite its name


def _is_pipe_or_device(path: Any) -> bool:
    """Whether this is a terminal, or something else that can be read only once."""
    if isinstance(path, int) or os.fsdecode(path) == os.devnull:
        return False
    try:
        mode = os.stat(path).st_mode  # noqa: PTH116 - it may be bytes
    except OSError, ValueError:
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISCHR(mode)
