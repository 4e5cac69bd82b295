"""How much more memory this process can take before Linux kills something: on the machine, and in its cgroups."""

import math
from collections.abc import Iterator
from mmap import PAGESIZE
from pathlib import Path
from typing import Final

from sextant._shared.foundation.platform.limits import lower_data_size

MAX_RESERVE_BYTES: Final = 512 << 20
"""A tenth of the machine's memory, and of a cgroup's limit, is left to others, but no more than this."""

_V1_LIMIT: Final = "memory.limit_in_bytes"


def cgroup_limits(groups: Path, root: Path) -> Iterator[tuple[Path, int]]:
    """Yield the file and the value of each memory limit on this process's cgroup and its ancestors.

    ``groups`` is the file that lists the process's cgroups, and ``root`` is where the cgroup file system is mounted.
    """
    if not groups.exists():
        return
    for line in groups.read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controllers not in ("", "memory"):
            continue
        base, name = (root / "memory", _V1_LIMIT) if controllers else (root, "memory.max")
        folder = base / path.lstrip("/")
        for parent in (folder, *folder.parents):
            file = parent / name
            if file.is_file() and (text := file.read_text().strip()).isdigit():
                yield file, int(text)
            if parent == base:
                break


def spare_bytes(proc: Path = Path("/proc"), cgroups: Path = Path("/sys/fs/cgroup")) -> float:
    """Return the available memory beyond the reserve, which may be negative. The page cache counts; swap does not.

    Limits that the system does not show are left out. Without any, the result is infinite.
    """
    spare = math.inf
    try:
        machine = _counters(proc / "meminfo")
        total = machine["MemTotal:"] << 10
        spare = (machine["MemAvailable:"] << 10) - _reserve(total)
        for file, limit in cgroup_limits(proc / "self/cgroup", cgroups):
            if limit < total:
                spare = min(spare, limit - _unreclaimable(file) - _reserve(limit))
    except FileNotFoundError, PermissionError:
        return spare
    return spare


def resident_bytes(pid: int) -> int:
    """Return a process's resident memory without file-backed pages, or 0 if the system does not show it."""
    try:
        _, resident, shared, *_ = Path(f"/proc/{pid}/statm").read_bytes().split()
    except FileNotFoundError, PermissionError, ProcessLookupError:
        return 0
    return (int(resident) - int(shared)) * PAGESIZE


def limit_growth(size: int) -> None:
    """Make this process's allocations fail once it has grown by ``size`` bytes. A lower limit stays."""
    data_pages = int(Path("/proc/self/statm").read_bytes().split()[5])
    lower_data_size(data_pages * PAGESIZE + size)


def _reserve(total: int) -> int:
    return min(total // 10, MAX_RESERVE_BYTES)


def _unreclaimable(limit_file: Path) -> int:
    usage, prefix = ("memory.usage_in_bytes", "total_") if limit_file.name == _V1_LIMIT else ("memory.current", "")
    stat = _counters(limit_file.with_name("memory.stat"))
    caches = sum(stat.get(prefix + name, 0) for name in ("active_file", "inactive_file", "slab_reclaimable"))
    return int(limit_file.with_name(usage).read_text()) - caches


def _counters(file: Path) -> dict[str, int]:
    return {name: int(value) for name, value, *_ in map(str.split, file.read_text().splitlines())}
