"""Pausing a supervisor: it stops its systems while another process exchanges their files. Pods keep running.

The supervisor holds ``run/systems.lock`` while any system may run, and takes it only under the lock of snapshots. So
whoever holds both has the files alone. A byte in the FIFO ``run/pause`` asks the supervisor to let go.
"""

import asyncio
import contextlib
import errno
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.sdnotify import Notifier
from sextant._cluster.settings import supervisor_pid
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import LockFile, LockHeldError

PAUSE_SECONDS = 300.0
OPEN_SECONDS = 3.0
"""How long a supervisor that has just started may take to open the FIFO."""
_POLL_SECONDS = 0.02


def _fifo(layout: Layout) -> Path:
    return layout.run / "pause"


def _systems_lock(layout: Layout) -> LockFile:
    return LockFile(layout.run / "systems.lock")


class PauseRequests:
    """The supervisor's side of pausing."""

    def __init__(self, layout: Layout, notifier: Notifier) -> None:
        self._layout, self._notifier = layout, notifier
        with contextlib.suppress(FileExistsError):
            os.mkfifo(_fifo(layout), 0o600)
        self._descriptor = os.open(_fifo(layout), os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Wait for the end of a pause, finish a restore that was killed, and hold the systems' lock."""
        lock = _systems_lock(self._layout)
        with _pinging_watchdog(self._notifier):
            while not lock.is_held:
                with locked(self._layout):
                    if not self._layout.restore_journal.exists():
                        with contextlib.suppress(BlockingIOError):
                            os.read(self._descriptor, 1 << 16)
                        lock.acquire()
                if not lock.is_held:
                    self._finish_restore()
        try:
            yield
        finally:
            lock.release()

    def _finish_restore(self) -> None:
        words = ("snapshot", "finish", "--data-dir", str(self._layout.root))
        if subprocess.run([sys.executable, "-P", "-m", "sextant", *words], check=False).returncode:  # noqa: S603 - our own command
            again = to_type("up", layout=self._layout)
            raise SextantError(f"a restore into {self._layout.root} has not finished: mend that, and run '{again}'")

    async def follow(self, pause: Callable[[], None]) -> None:
        """Call ``pause`` at the next request."""
        loop, asked = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self._descriptor, asked.set)
        try:
            await asked.wait()
        finally:
            loop.remove_reader(self._descriptor)
        pause()


@contextlib.contextmanager
def _pinging_watchdog(notifier: Notifier) -> Iterator[None]:
    """Ping from a thread while there is no event loop, so that systemd does not take a long pause for a hang."""
    has_ended = threading.Event()

    def ping() -> None:
        while notifier.watchdog_seconds and not has_ended.wait(notifier.watchdog_seconds / 6):
            notifier.send("WATCHDOG=1")

    (thread := threading.Thread(target=ping, name="watchdog")).start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


def _ask(layout: Layout, request: bytes) -> None:
    """Write to the FIFO if a supervisor runs. Raises if that does not open it."""
    for _ in range(int(OPEN_SECONDS / _POLL_SECONDS)):
        if supervisor_pid(layout) is None:
            return
        try:
            descriptor = os.open(_fifo(layout), os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENXIO):
                raise
            time.sleep(_POLL_SECONDS)
        else:
            with contextlib.suppress(BrokenPipeError), os.fdopen(descriptor, "wb") as fifo:  # it has just ended
                fifo.write(request)
            return
    raise SextantError(f"the supervisor of {layout.root} takes no requests: see {layout.supervisor_log}")


def require_pausable(layout: Layout) -> None:
    """Raise if a supervisor runs that takes no requests, so that its cluster cannot be paused."""
    _ask(layout, b"")


@contextlib.contextmanager
def paused(layout: Layout) -> Iterator[None]:
    """Have the supervisor, if there is one, stop its systems. They start again once the lock of snapshots is free.

    The caller holds that lock.
    """
    _ask(layout, b".")
    lock = _systems_lock(layout)
    for _ in range(int(PAUSE_SECONDS / _POLL_SECONDS)):
        with contextlib.suppress(LockHeldError):
            lock.acquire()
            break
        time.sleep(_POLL_SECONDS)
    else:
        raise SextantError(f"the systems have not stopped in {PAUSE_SECONDS:.0f} s: see {layout.supervisor_log}")
    try:
        yield
    finally:
        lock.release()
