"""Limits on this process's open files and memory."""

import errno
import sys
from typing import Final

if sys.platform != "win32":
    import resource

MAX_OPEN_FILES: Final = 65536
_MACOS_OPEN_MAX: Final = 10240
"""setrlimit(2) on macOS may refuse more, although the hard limit is infinite."""


def open_files() -> int:
    """Return how many files and sockets may be open; ``MAX_OPEN_FILES`` where there is no limit."""
    if sys.platform != "win32":
        soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if soft != resource.RLIM_INFINITY:
            return soft
    return MAX_OPEN_FILES


def raise_open_files(wanted: int = MAX_OPEN_FILES) -> int:
    """Raise the soft limit of open files towards ``wanted``, and return the limit."""
    if sys.platform == "darwin":
        wanted = min(wanted, _MACOS_OPEN_MAX)
    if sys.platform != "win32":
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        target = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
        if soft != resource.RLIM_INFINITY and soft < target:
            resource.setrlimit(resource.RLIMIT_NOFILE, (target, hard))
    return open_files()


def lower_data_size(size: int) -> None:
    """Make allocations fail beyond ``size`` bytes of data. A lower limit stays. Only Linux counts all of the heap."""
    if sys.platform == "linux":
        soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
        if soft == resource.RLIM_INFINITY or size < soft:
            resource.setrlimit(resource.RLIMIT_DATA, (size, hard))
    else:
        raise OSError(errno.ENOSYS, "only Linux can limit a process's memory")
