"""How much memory this process uses and may use."""

import os
import resource
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_PAGE: Final = resource.getpagesize()
_STATM: Final = Path("/proc/self/statm")


def used_bytes() -> int:
    """Return the memory the process occupies, without what it shares with files."""
    _, resident, shared, *_ = _STATM.read_bytes().split()
    return (int(resident) - int(shared)) * _PAGE


def total_bytes(groups: Path = Path("/proc/self/cgroup"), root: Path = Path("/sys/fs/cgroup")) -> int:
    """Return what the machine has, or less if a control group of this process has a lower limit."""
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
