"""Short-lived directories for small files, for work that must go on when the temporary directory is full."""

import contextlib
import os
import tempfile

MEMORY_DIRECTORY = "/dev/shm"  # noqa: S108 - only for a private directory with a random name
_ROOM_BYTES, _ROOM_INODES = 4 << 20, 64


def scratch_directory(prefix: str) -> tempfile.TemporaryDirectory[str]:
    """Create a private directory in the temporary directory or, if that is nearly full or read-only, in memory."""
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


def _has_room(directory: str) -> bool:
    usage = os.statvfs(directory)
    has_inodes = usage.f_favail >= _ROOM_INODES or not usage.f_files  # btrfs does not count inodes
    return has_inodes and usage.f_bavail * usage.f_frsize >= _ROOM_BYTES
