"""Short-lived small files and their directories, for work that must go on when the temporary directory is full."""

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.platform.files import restrict_to_owner

if TYPE_CHECKING:
    import tempfile
else:
    tempfile = DeferredModule("tempfile")

MEMORY_DIRECTORY = "/dev/shm"  # noqa: S108 - only for a private directory with a random name
_ROOM_BYTES, _ROOM_INODES = 4 << 20, 64


def scratch_directory(prefix: str) -> tempfile.TemporaryDirectory[str]:
    """Create a private directory in the temporary directory or, if that is nearly full or read-only, in memory."""
    if sys.platform == "win32":
        directory = tempfile.TemporaryDirectory(prefix=prefix)
        restrict_to_owner(Path(directory.name))  # not every version of Python does
        return directory
    with contextlib.suppress(OSError):  # gettempdir fails too if it finds no place with room
        if _has_room(tempfile.gettempdir()):
            return tempfile.TemporaryDirectory(prefix=prefix)
    with contextlib.suppress(OSError):
        if _has_room(MEMORY_DIRECTORY):
            return tempfile.TemporaryDirectory(prefix=prefix, dir=MEMORY_DIRECTORY)
    return tempfile.TemporaryDirectory(prefix=prefix)  # what is left may do; otherwise its error names the cause


def memory_directory(prefix: str) -> tempfile.TemporaryDirectory[str]:
    """Like ``scratch_directory``, but in memory if possible, so that frequent work does not touch the disk."""
    with contextlib.suppress(OSError):
        if _has_room(MEMORY_DIRECTORY):
            return tempfile.TemporaryDirectory(prefix=prefix, dir=MEMORY_DIRECTORY)
    return scratch_directory(prefix)


@contextlib.contextmanager
def private_file(prefix: str) -> Iterator[Path]:
    """Yield the path of an empty file for this process's own use. On Linux it is in memory."""
    with contextlib.ExitStack() as cleanup:
        path = _memory_file(prefix, cleanup)
        if path is None:
            path = Path(cleanup.enter_context(memory_directory(prefix)), "file")
            path.touch(mode=0o600)
        yield path


def _memory_file(prefix: str, cleanup: contextlib.ExitStack) -> Path | None:
    if sys.platform != "linux":
        return None
    try:
        descriptor = os.memfd_create(prefix)  # noqa: TID251 - its absence is handled below
        cleanup.callback(os.close, descriptor)
        path = Path(f"/proc/self/fd/{descriptor}")
        path.open("r+b").close()
    except AttributeError, OSError:  # not in this Python, no /proc, or a sandbox forbids it
        return None
    return path


def _has_room(directory: str) -> bool:
    if sys.platform == "win32":
        return False
    usage = os.statvfs(directory)
    has_inodes = usage.f_favail >= _ROOM_INODES or not usage.f_files  # btrfs does not count inodes
    return has_inodes and usage.f_bavail * usage.f_frsize >= _ROOM_BYTES
