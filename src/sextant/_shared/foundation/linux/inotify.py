"""Learn which entries of a set of folders have changed, through Linux's inotify(7)."""

import asyncio
import contextlib
import ctypes
import errno
import os
import struct
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from sextant._shared.foundation.files.mountinfo import mount_of

_ATTRIB, _CLOSE_WRITE, _MOVED_FROM, _MOVED_TO, _CREATE, _DELETE = 0x4, 0x8, 0x40, 0x80, 0x100, 0x200
_DELETE_SELF, _MOVE_SELF, _OVERFLOW, _IGNORED = 0x400, 0x800, 0x4000, 0x8000
_EVENTS = _ATTRIB | _CLOSE_WRITE | _MOVED_FROM | _MOVED_TO | _CREATE | _DELETE | _DELETE_SELF | _MOVE_SELF
_HEADER = struct.Struct("iIII")
_LOCAL_FILE_SYSTEMS = frozenset({"ext2", "ext3", "ext4", "xfs", "btrfs", "bcachefs", "f2fs", "zfs", "tmpfs", "overlay"})
"""Those that only this kernel writes to. On a share or a virtual machine's folder, the other side causes no event."""


class Watcher:
    """Collects the paths that events name. ``add`` may be called from another thread than the rest."""

    def __init__(self) -> None:
        self._libc: ctypes.CDLL | None = None
        self.descriptor = -1
        if sys.platform == "linux":
            self._libc = ctypes.CDLL(None, use_errno=True)
            if start := getattr(self._libc, "inotify_init1", None):
                self.descriptor = start(os.O_NONBLOCK | os.O_CLOEXEC)
        self.sees_all = self.descriptor >= 0
        """Whether each folder has got a watch, and lies on a file system that reports all changes."""
        self._folders: dict[int, frozenset[Path]] = {}
        """By watch. A folder that was renamed or is linked to has several paths."""
        self._devices: set[int] = set()
        self._named: set[Path] | None = set()

    def add(self, folder: Path) -> None:
        """Watch a folder's entries, and the folder itself. One that is missing or closed is left out."""
        if self._libc is None or self.descriptor < 0:
            return
        watch = self._libc.inotify_add_watch(self.descriptor, os.fsencode(folder), _EVENTS)
        if watch >= 0:
            self._folders[watch] = self._folders.get(watch, frozenset()) | {folder}
            self._check_file_system(folder)
        elif ctypes.get_errno() not in (errno.ENOENT, errno.ENOTDIR, errno.EACCES):
            self.sees_all = False

    def take(self) -> set[Path] | None:
        """Return the paths that were named since the last call; None if the kernel has dropped events."""
        self.receive()
        named, self._named = self._named, set()
        return named

    def receive(self) -> None:
        """Read the events that wait in the kernel."""
        with contextlib.suppress(BlockingIOError):
            while self.descriptor >= 0:
                self._note(os.read(self.descriptor, 1 << 16))

    def _note(self, events: bytes) -> None:
        offset = 0
        while offset < len(events):
            watch, mask, _, length = _HEADER.unpack_from(events, offset)
            offset += _HEADER.size + length
            name = os.fsdecode(events[offset - length : offset].rstrip(b"\0"))
            if mask & _OVERFLOW:
                self._named = None
            if self._named is not None:
                self._named.update(folder / name for folder in self._folders.get(watch, ()))
            if mask & _IGNORED:
                self._folders.pop(watch, None)

    def _check_file_system(self, folder: Path) -> None:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):  # its deletion is an event
            if (device := folder.stat().st_dev) not in self._devices:
                mount = mount_of(folder)
                self._devices.add(device)
                self.sees_all &= mount is not None and mount.file_system in _LOCAL_FILE_SYSTEMS


@contextlib.contextmanager
def watching(notify: Callable[[], None]) -> Iterator[Watcher]:
    """Yield a watcher whose events call ``notify`` in the running event loop. Without inotify, it has none."""
    watcher = Watcher()
    if (descriptor := watcher.descriptor) < 0:
        yield watcher
        return

    def on_events() -> None:
        watcher.receive()
        notify()

    loop = asyncio.get_running_loop()
    loop.add_reader(descriptor, on_events)
    try:
        yield watcher
    finally:
        loop.remove_reader(descriptor)
        watcher.descriptor = -1  # a scan in another thread may still add folders
        os.close(descriptor)
