"""How much memory this process uses and may use."""

import os
import resource
from pathlib import Path
from typing import Final

from sextant._shared.foundation.linux.free_memory import cgroup_limits

_PAGE: Final = resource.getpagesize()
_STATM: Final = Path("/proc/self/statm")


def used_bytes() -> int:
    """Return the process's resident memory, excluding file-backed pages."""
    _, resident, shared, *_ = _STATM.read_bytes().split()
    return (int(resident) - int(shared)) * _PAGE


def total_bytes(groups: Path = Path("/proc/self/cgroup"), root: Path = Path("/sys/fs/cgroup")) -> int:
    """Return the machine's total memory, or this process's cgroup limit if that is lower.

    ``groups`` is the file that lists the process's cgroups, and ``root`` is where the cgroup file system is mounted.
    """
    machine = os.sysconf("SC_PHYS_PAGES") * _PAGE
    return min([machine, *(limit for _, limit in cgroup_limits(groups, root))])
