"""Tells a process that sleeps from one that works or waits for a CPU, so that load is not mistaken for idleness."""

import os
import sys
from contextlib import suppress

if sys.platform != "linux":
    from sextant._tools.explore.cpu_time import has_worked


def is_runnable(pid: int | str | None) -> bool:
    """Whether a thread of the process or its descendants can run or waits for a disk. Outside Linux: has run."""
    if pid is None:
        return False
    if sys.platform == "linux":
        is_busy = _has_runnable_thread(pid)
    else:
        is_busy = has_worked(int(pid))
    return is_busy


def _has_runnable_thread(pid: int | str) -> bool:
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
        threads = [f"/proc/{pid}/task/{thread}" for thread in os.listdir(f"/proc/{pid}/task")]  # noqa: PTH208 - polled
        if any(_read(f"{thread}/stat").rpartition(b") ")[2][:1] in {b"R", b"D"} for thread in threads):
            return True
        return any(is_runnable(child.decode()) for thread in threads for child in _read(f"{thread}/children").split())
    return False


def _read(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, 4096)
    finally:
        os.close(descriptor)
