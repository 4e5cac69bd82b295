"""When a file's times prove that it has not changed since it was read.

They can hide a write in two ways:

- Times are coarse, and are set when a write begins. So they prove nothing of a file that has only just changed.
- A write through ``mmap`` sets them only if it faults, and a dirty page does not. Writing the pages back protects them
  again, so that is done before a file is read. Some file systems, such as tmpfs, never protect a page: each is tried.

Without such proof, a file is compared with its copy.
"""

import mmap
import os

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.syscalls import write_back

SETTLED_SECONDS = 3.0
"""Longer than a step of any file system's clock."""
_CLOCK = SystemClock()


def stamp_of(status: os.stat_result) -> int:
    """Return a hash of what a change to a file alters. No program can set the ctime."""
    return hash((status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))


def age_of(status: os.stat_result) -> float:
    """Return the seconds between a file's last change and now. The clock may have been set back since."""
    return abs(_CLOCK.now() - status.st_ctime)


def is_settled(status: os.stat_result) -> bool:
    """Whether a change from now on would get another ctime."""
    return age_of(status) >= SETTLED_SECONDS


class ChangeDetector:
    """Prepares files for reading, and remembers which file systems report writes through ``mmap``."""

    def __init__(self) -> None:
        self._is_reliable: dict[int, bool] = {}

    def arm(self, file: int, status: os.stat_result, directory: int) -> bool:
        """Return whether every later write will alter the stamp of ``status``. Call it before reading the file."""
        if not is_settled(status):
            return False
        if status.st_dev not in self._is_reliable:
            self._is_reliable[status.st_dev] = _reports_mapped_writes(directory, status.st_dev)
        if not self._is_reliable[status.st_dev]:
            return False
        write_back(file)
        return True


def _reports_mapped_writes(directory: int, device: int) -> bool:
    """Try, on a file without a name, whether writing to a page that was written back sets the file's times."""
    try:
        probe = os.open(".", os.O_TMPFILE | os.O_RDWR, 0o600, dir_fd=directory)
    except OSError:
        return False
    try:
        os.write(probe, b"x")
        with mmap.mmap(probe, 1) as page, open("/dev/zero", "rb", buffering=0) as zeros:  # noqa: PTH123 - a device
            zeros.readinto(page)  # the kernel writes, so a full disk is an error instead of a SIGBUS
            write_back(probe)
            os.utime(probe, (0, 0))
            zeros.readinto(page)
            status = os.fstat(probe)
            return status.st_dev == device and status.st_mtime_ns != 0
    except OSError:
        return False
    finally:
        os.close(probe)
