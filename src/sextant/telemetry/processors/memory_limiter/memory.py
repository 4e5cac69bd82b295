"""How much memory this process uses and may use."""

import os
import resource
from collections.abc import Iterator
from pathlib import Path
from typing import Final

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
    return min([machine, *_group_limits(groups, root)])


def _group_limits(groups: Path, root: Path) -> Iterator[int]:
    if not groups.exists():
        return
    for line in groups.read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers not in ("", "memory"):
            continue
        base, name = (root / "memory", "memory.limit_in_bytes") if controllers else (root, "memory.max")
        folder = base / path.lstrip("/")
        for parent in (folder, *folder.parents):
            file = parent / name
            if file.is_file() and (text := file.read_text().strip()).isdigit():
                yield int(text)
            if parent == base:
                break
