"""The process that envtest kills on Windows, where it has no SIGTERM to send.

It dies with its launcher, ``kube-apiserver.exe``. Its child, the control plane, does not: that one notices the
launcher's end, writes its summary and stops, as it does on a signal elsewhere.
"""

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import cache
from pathlib import Path

import psutil

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.platform.locks import lock

_LAUNCHER = "kube-apiserver.exe"
_POLL_SECONDS = 0.05


@asynccontextmanager
async def following_launcher(stop: asyncio.Event, port_lock: Path) -> AsyncIterator[int]:
    """Set ``stop`` when the launcher or the suite that started it has ended, and yield the suite's process ID.

    First it waits for the last control plane on the same port, which envtest believes to be gone.
    """
    with port_lock.open("ab") as file:
        lock(file.fileno(), wait=True)
        starters = _launcher_and_suite()

        async def follow() -> None:
            while not is_abandoned():
                await SystemClock().sleep(_POLL_SECONDS)
            stop.set()

        task = asyncio.create_task(follow())
        try:
            yield starters[-1].pid if starters else 0
        finally:
            task.cancel()


def is_abandoned() -> bool:
    """Whether the launcher or the suite has ended."""
    starters = _launcher_and_suite()
    return not starters or not all(process.is_running() for process in starters)


@cache
def _launcher_and_suite() -> list[psutil.Process]:
    """Return neither if one of them has ended during our start."""
    with suppress(psutil.NoSuchProcess):
        process = psutil.Process()
        while parent := process.parent():
            if process.name().lower() == _LAUNCHER:
                return [process, parent]
            process = parent
    return []


if __name__ == "__main__":
    sys.exit(subprocess.call([sys.executable, "-P", "-m", *sys.argv[1:]]))  # noqa: S603 - our own module
