"""Exclusive locks on open files. A lock ends when its descriptor is closed, even by a crash."""

import errno
import os
import sys
import time

if sys.platform == "win32":
    import msvcrt
else:
    import fcntl

_LOCKED_BYTE = (1 << 31) - 2
"""Windows lets nobody else read a locked range, so the lock lies beyond the file's content."""
_RETRY_SECONDS = 0.01


def lock(descriptor: int, *, wait: bool = False) -> None:
    """Lock a file against every other opening of it, in this process too.

    Raises:
        BlockingIOError: it is locked, and ``wait`` is false.

    """
    if sys.platform == "win32":
        position = os.lseek(descriptor, 0, os.SEEK_CUR)
        os.lseek(descriptor, _LOCKED_BYTE, os.SEEK_SET)
        try:
            while True:  # LK_LOCK would give up after ten seconds
                try:
                    return msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
                except PermissionError as error:
                    if not wait:
                        raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN)) from error
                time.sleep(_RETRY_SECONDS)
        finally:
            os.lseek(descriptor, position, os.SEEK_SET)
    else:
        return fcntl.flock(descriptor, fcntl.LOCK_EX if wait else fcntl.LOCK_EX | fcntl.LOCK_NB)


def lock_folder(path: os.PathLike[str]) -> int | None:
    """Lock a directory and return its descriptor; None where that cannot be done, as on NFS and Windows."""
    if sys.platform == "win32":
        return None
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        lock(descriptor)
    except OSError as error:
        os.close(descriptor)
        if error.errno == errno.EBADF:
            return None
        raise
    return descriptor
