"""A proxy for a shim's process. It runs as the pod monitor's child and relays stdio, signals and the exit code."""

import contextlib
import fcntl
import os
import signal
import socket
import termios
import threading
import tty
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.shim.task import ShimError, Task

_LOST_CODE = 255
_DRAIN_SECONDS = 2.0
_NOT_PASSED = {signal.SIGKILL, signal.SIGSTOP, signal.SIGCHLD, signal.SIGPIPE}


class ProcessProxy:
    """The proxy for a task's init process, or for the exec ``exec_id``. With ``console`` it has a terminal."""

    def __init__(self, task: Task, exec_id: str, console: str) -> None:
        self._task = task
        self._exec_id = exec_id
        self._console = console
        names = ("stdin", "stdout") if console else ("stdin", "stdout", "stderr")
        self._paths = {name: task.directory / f"{exec_id}{name}" for name in names}
        self._fifos: list[int] = []
        for name, path in self._paths.items():
            os.mkfifo(path, 0o600)
            self._fifos.append(os.open(path, (os.O_RDWR if name == "stdin" else os.O_RDONLY) | os.O_NONBLOCK))

    @property
    def streams(self) -> JSONObject:
        """Return the stdio fields for the shim's request."""
        return {"terminal": bool(self._console), **{name: str(path) for name, path in self._paths.items()}}

    def detach(self, pid_file: Path) -> None:
        """Fork into the background and write the child's pid to ``pid_file``.

        Call it once the shim has opened the streams.
        """
        if self._console:
            self._open_terminal()
        passed = signal.valid_signals() - _NOT_PASSED
        signal.pthread_sigmask(signal.SIG_BLOCK, passed)
        if pid := os.fork():
            pid_file.write_text(str(pid))
            return
        code = _LOST_CODE
        try:
            os.setsid()
            self._guard()
            if self._console:
                fcntl.ioctl(0, termios.TIOCSCTTY, 0)
                self._pass(signal.SIGWINCH)
            threading.Thread(target=self._pass_signals, args=[passed], daemon=True).start()
            code = self._attend()
        finally:
            os._exit(code)

    def _open_terminal(self) -> None:
        master, slave = os.openpty()
        tty.setraw(slave)  # echo and line editing happen on the shim's terminal
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(self._console)
            socket.send_fds(connection, [b"console"], [master])
        for number in (0, 1):
            os.dup2(slave, number)
        os.close(master)
        os.close(slave)

    def _guard(self) -> None:
        """Start a watchdog child that forwards SIGKILL, which cannot be caught, when this process dies."""
        reader, writer = os.pipe()
        if os.fork():
            return
        try:
            for number in (writer, 0, 1, 2, *self._fifos):
                os.close(number)
            os.read(reader, 1)
            self._pass(signal.SIGKILL)
            if self._exec_id:
                for path in self._paths.values():
                    path.unlink()
                self._task.call("Wait", execId=self._exec_id)
                self._task.call("Delete", execId=self._exec_id)
        finally:
            os._exit(0)

    def _attend(self) -> int:
        for fifo in self._fifos:
            os.set_blocking(fifo, True)
        outputs = [
            threading.Thread(target=_copy, args=[fifo, number], daemon=True)
            for number, fifo in enumerate(self._fifos[1:], 1)
        ]
        for thread in (threading.Thread(target=self._feed, daemon=True), *outputs):
            thread.start()
        code = int(self._task.call("Wait", execId=self._exec_id)["exitStatus"])
        for thread in outputs:
            thread.join(_DRAIN_SECONDS)
        return code

    def _feed(self) -> None:
        _copy(0, self._fifos[0])
        os.close(self._fifos[0])
        with contextlib.suppress(ShimError):  # the process has ended
            self._task.call("CloseIO", execId=self._exec_id, stdin=True)

    def _pass_signals(self, numbers: set[signal.Signals]) -> None:
        while True:
            self._pass(signal.sigwait(numbers))

    def _pass(self, number: int) -> None:
        with contextlib.suppress(ShimError):  # the process has ended
            if number == signal.SIGWINCH and self._console:
                height, width = termios.tcgetwinsize(0)
                self._task.call("ResizePty", execId=self._exec_id, height=height, width=width)
            else:
                self._task.call("Kill", execId=self._exec_id, signal=number)


def _copy(source: int, target: int) -> None:
    with contextlib.suppress(OSError):  # how terminals and pipes without a reader end
        while data := os.read(source, 65536):
            while data:
                data = data[os.write(target, data) :]
