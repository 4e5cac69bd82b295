"""The stdio of a process that a containerd client started: FIFOs, a file or a logging program.

The process has pipes or a terminal, and one thread per stream copies to the client's side. A slow reader therefore
slows the process, and nothing is dropped. Both ends of each FIFO are held, so that a client may detach and return.
Upstream counterpart: ``cmd/containerd-shim-runc-v2/process/io.go``.
"""

import contextlib
import fcntl
import os
import select
import signal
import stat
import struct
import sys
import termios
import threading
from collections.abc import Callable
from typing import Any

from sextant._shared.foundation.syscalls import pidfd_open, pidfd_send_signal
from sextant._systems.containers.runtime.monitor.process import READ_BYTES, spawn

_DRAIN_SECONDS = 10.0
_LOGGER_DRAIN_SECONDS = 1.0
_END_OF_INPUT = b"\x04"


class Stdio:
    """One process's streams. Descriptors that outlast the copying are closed by the monitor's exit."""

    def __init__(self, request: dict[str, Any]) -> None:
        null = os.open(os.devnull, os.O_RDWR)
        self.inherited = [null, null, null]
        """The process's stdin, stdout and stderr."""
        self._ours: dict[int, int] = {}  # by stream: our end of the process's pipe or terminal
        self._clients: dict[int, int] = {}  # by stream: the client's side
        self._terminal = self._stdin_keeper = self._logger = -1
        self._exited, self._alive = os.pipe()
        self._copying: list[threading.Thread] = []
        if request["stdin"]:
            self._open_stdin(request["stdin"])
        if request["logger"]:
            self._start_logger(request["logger"])
        # With a terminal, clients name a FIFO for stderr without creating it.
        outputs = request["outputs"][:1] if request["terminal"] else request["outputs"]
        for stream, path in enumerate(outputs, start=1):
            if path:  # not opened yet, which would wait for a reader; the client may unlink it meanwhile
                self._clients[stream] = os.open(path, os.O_PATH)
        for stream in () if request["terminal"] else self._clients:
            reader, writer = os.pipe()
            os.fchown(reader, *request["owner"])
            self.inherited[stream], self._ours[stream] = (writer, reader) if stream else (reader, writer)

    def _open_stdin(self, path: str) -> None:
        self._clients[0] = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
        os.set_blocking(self._clients[0], True)
        if _is_fifo(self._clients[0]):
            self._stdin_keeper = os.open(path, os.O_WRONLY)

    def _start_logger(self, logger: dict[str, Any]) -> None:
        """Start a logging program, which reads descriptors 3 and 4, and closes 5 or writes to it when ready."""
        stdout, self._clients[1] = os.pipe()
        stderr, self._clients[2] = os.pipe()
        ready, readiness = os.pipe()
        theirs = [stdout, stderr, readiness]
        self._logger = pidfd_open(spawn(logger["argv"], [*self.inherited, *theirs], logger["env"]))
        for fd in theirs:
            os.close(fd)
        if not _is_readable(ready, _DRAIN_SECONDS) or (not os.read(ready, 1) and logger["confirms"]):
            self._stop_logger()
            raise OSError("logging binary did not call ready (it may have crashed or exited prematurely)")

    def start(self, terminal: int) -> None:
        """Begin copying for a process that has been created. ``terminal`` is -1 if it has none."""
        for fd in set(self.inherited):
            os.close(fd)
        if terminal >= 0:
            self._terminal = terminal
            self._ours = {0: terminal, 1: terminal}
            self._clients.setdefault(1, os.open(os.devnull, os.O_PATH))
            if 2 in self._clients:
                os.close(self._clients.pop(2))
        if 0 in self._clients:
            _in_thread(self._copy_input)
        self._copying = [_in_thread(self._copy_output, stream) for stream in self._clients if stream]

    def _copy_input(self) -> None:
        with contextlib.suppress(OSError):  # the process no longer reads
            while data := os.read(self._clients[0], READ_BYTES):
                _write_all(self._ours[0], data)
            if self._terminal >= 0:
                os.write(self._terminal, _END_OF_INPUT)
            else:
                os.close(self._ours[0])

    def _copy_output(self, stream: int) -> None:
        target = self._clients[stream]
        if self._logger < 0:
            path = f"/proc/self/fd/{target}"
            target = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NOCTTY)
            if _is_fifo(target):
                os.open(path, os.O_RDONLY)  # without a reader, writing would fail instead of waiting
        is_reported = False
        while data := self._read_output(stream):
            try:
                _write_all(target, data)
            except OSError as error:  # a full disk or a dead logger must not block the process
                if not is_reported:
                    sys.stderr.write(f"output is being lost: {error}\n")
                is_reported = True
        os.close(target)

    def _read_output(self, stream: int) -> bytes:
        source = self._ours[stream]
        # A terminal's output ends with the process, even if a background job still holds it.
        if source == self._terminal:
            select.select([source, self._exited], [], [])
            if not _is_readable(source, 0):
                return b""
        try:
            return os.read(source, READ_BYTES)
        except OSError:  # EIO is a terminal's end of file
            return b""

    def on_exit(self) -> None:
        os.close(self._alive)

    def close_stdin(self) -> None:
        """Let the process see the end of its input once the client has closed the FIFO too."""
        if self._stdin_keeper >= 0:
            os.close(self._stdin_keeper)
            self._stdin_keeper = -1

    def resize(self, height: int, width: int) -> None:
        if self._terminal >= 0:
            fcntl.ioctl(self._terminal, termios.TIOCSWINSZ, struct.pack("HHHH", height & 0xFFFF, width & 0xFFFF, 0, 0))

    def drain(self) -> None:
        """Wait a bounded time for the remaining output to be taken, then end the logging program."""
        for thread in self._copying:
            thread.join(_DRAIN_SECONDS)
        if self._logger >= 0:
            self._stop_logger()

    def _stop_logger(self) -> None:
        for seconds, number in ((_LOGGER_DRAIN_SECONDS, signal.SIGTERM), (_DRAIN_SECONDS, signal.SIGKILL)):
            if not _is_readable(self._logger, seconds):
                pidfd_send_signal(self._logger, number)


def _in_thread(work: Callable[..., None], *arguments: int) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


def _is_fifo(fd: int) -> bool:
    return stat.S_ISFIFO(os.fstat(fd).st_mode)


def _is_readable(fd: int, seconds: float) -> bool:
    return bool(select.select([fd], [], [], seconds)[0])


def _write_all(fd: int, data: bytes) -> None:
    while data:
        data = data[os.write(fd, data) :]
