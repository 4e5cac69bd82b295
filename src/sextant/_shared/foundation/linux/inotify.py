"""Notice that something in a set of folders has changed, through Linux's inotify(7)."""

import asyncio
import contextlib
import ctypes
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

_ATTRIB, _CLOSE_WRITE, _MOVED_FROM, _MOVED_TO, _CREATE, _DELETE = 0x4, 0x8, 0x40, 0x80, 0x100, 0x200
_EVENTS = _ATTRIB | _CLOSE_WRITE | _MOVED_FROM | _MOVED_TO | _CREATE | _DELETE


@contextlib.contextmanager
def notifications(notify: Callable[[], None]) -> Iterator[Callable[[Path], None]]:
    """Yield a function that adds a folder to those whose changes call ``notify`` in the running event loop.

    The calls are hints. There are none without inotify, past its limits, or for many shared file systems.
    """
    if sys.platform != "linux":
        yield lambda _folder: None
        return
    libc = ctypes.CDLL(None)
    descriptor = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC) if hasattr(libc, "inotify_init1") else -1
    if descriptor < 0:
        yield lambda _folder: None
        return

    def drain() -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(descriptor, 1 << 16)
            notify()

    def add(folder: Path) -> None:
        libc.inotify_add_watch(descriptor, os.fsencode(folder), _EVENTS)

    loop = asyncio.get_running_loop()
    loop.add_reader(descriptor, drain)
    try:
        yield add
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)
