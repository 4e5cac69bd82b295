"""Resource usage of cgroups, network links and file systems, under cAdvisor's metric names."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from sextant._shared.foundation.linux.cgroups import CgroupTree, read_kernel_file

Sample = tuple[Any, ...]
"""One metric sample: the name without the ``container_`` prefix, the value, and the values of its ``OWN_LABELS``."""

_NO_LIMIT = 1 << 62
# Where a value stands in cgroups of version 1 and 2: file, key or place in it, and its units in one of the metric.
_IN_GROUP: dict[str, tuple[tuple[str, str | int, int], ...]] = {
    "cpu_cfs_periods_total": (("cpu.stat", "nr_periods", 1),) * 2,
    "cpu_cfs_throttled_periods_total": (("cpu.stat", "nr_throttled", 1),) * 2,
    "cpu_cfs_throttled_seconds_total": (("cpu.stat", "throttled_time", 10**9), ("cpu.stat", "throttled_usec", 10**6)),
    "cpu_system_seconds_total": (("cpuacct.stat", "system", 100), ("cpu.stat", "system_usec", 10**6)),
    "cpu_usage_seconds_total": (("cpuacct.usage", 0, 10**9), ("cpu.stat", "usage_usec", 10**6)),
    "cpu_user_seconds_total": (("cpuacct.stat", "user", 100), ("cpu.stat", "user_usec", 10**6)),
    "memory_cache": (("memory.stat", "total_cache", 1), ("memory.stat", "file", 1)),
    "memory_failcnt": (("memory.failcnt", 0, 1), ("memory.events", "max", 1)),
    "memory_kernel_usage": (("memory.kmem.usage_in_bytes", 0, 1), ("memory.stat", "kernel", 1)),
    "memory_mapped_file": (("memory.stat", "total_mapped_file", 1), ("memory.stat", "file_mapped", 1)),
    "memory_max_usage_bytes": (("memory.max_usage_in_bytes", 0, 1), ("memory.peak", 0, 1)),
    "memory_rss": (("memory.stat", "total_rss", 1), ("memory.stat", "anon", 1)),
    "memory_swap": (("memory.stat", "total_swap", 1), ("memory.swap.current", 0, 1)),
    "memory_usage_bytes": (("memory.usage_in_bytes", 0, 1), ("memory.current", 0, 1)),
    "oom_events_total": (("memory.oom_control", "oom_kill", 1), ("memory.events", "oom_kill", 1)),
    "spec_cpu_period": (("cpu.cfs_period_us", 0, 1), ("cpu.max", 1, 1)),
    "spec_cpu_quota": (("cpu.cfs_quota_us", 0, 1), ("cpu.max", 0, 1)),
    "spec_memory_limit_bytes": (("memory.limit_in_bytes", 0, 1), ("memory.max", 0, 1)),
    "spec_memory_reservation_limit_bytes": (("memory.soft_limit_in_bytes", 0, 1), ("memory.low", 0, 1)),
    "spec_memory_swap_limit_bytes": (("memory.memsw.limit_in_bytes", 0, 1), ("memory.swap.max", 0, 1)),
    "threads": (("pids.current", 0, 1),) * 2,
    "threads_max": (("pids.max", 0, 1),) * 2,
}
_LINK_COLUMNS = {
    f"network_{way}_{what}_total": first + offset
    for way, first in (("receive", 0), ("transmit", 8))
    for offset, what in enumerate(("bytes", "packets", "errors", "packets_dropped"))
}
OWN_LABELS: dict[str, tuple[str, ...]] = {
    **dict.fromkeys(_IN_GROUP, ()),
    **dict.fromkeys(("last_seen", "start_time_seconds", "spec_cpu_shares", "memory_working_set_bytes"), ()),
    **dict.fromkeys(("processes", "file_descriptors", "sockets"), ()),
    **dict.fromkeys(_LINK_COLUMNS, ("interface",)),
    **dict.fromkeys(("fs_inodes_free", "fs_inodes_total", "fs_limit_bytes", "fs_usage_bytes"), ("device",)),
    **dict.fromkeys(
        ("fs_reads_bytes_total", "fs_reads_total", "fs_writes_bytes_total", "fs_writes_total"), ("device",)
    ),
    "blkio_device_usage_total": ("device", "major", "minor", "operation"),
    "memory_failures_total": ("failure_type", "scope"),
}
"""The labels that each metric has besides the container's."""


def is_counter(name: str) -> bool:
    return name.endswith(("_total", "failcnt")) and "inodes" not in name


def parse_links(text: str) -> dict[str, list[int]]:
    """Parse ``/proc/net/dev`` into the counters of each interface but loopback."""
    rows = (line.strip().partition(":") for line in text.splitlines()[2:])
    return {name: [int(word) for word in rest.split()] for name, _, rest in rows if name != "lo"}


def links_of_process(pid: int) -> dict[str, list[int]]:
    """Return the interfaces' counters in the network namespace of a process."""
    return parse_links(read_kernel_file(f"/proc/{pid}/net/dev"))


def of_links(links: dict[str, list[int]]) -> list[Sample]:
    return [(name, row[column], link) for link, row in links.items() for name, column in _LINK_COLUMNS.items()]


def of_disk(directory: Path, used: int) -> list[Sample]:
    disk, number = os.statvfs(directory), directory.stat().st_dev
    values = {
        "inodes_free": disk.f_ffree,
        "inodes_total": disk.f_files,
        "limit_bytes": disk.f_blocks * disk.f_frsize,
        "usage_bytes": used,
    }
    return [(f"fs_{name}", value, _device(f"{os.major(number)}:{os.minor(number)}")) for name, value in values.items()]


def of_cgroup(tree: CgroupTree, path: str) -> Iterator[Sample]:
    """Yield a cgroup's samples. Counters that the kernel lacks are omitted, and unlimited is reported as 0.

    Raises:
        OSError: the cgroup has been removed.

    """
    files: dict[str, list[str]] = {}

    def value_of(file: str, key: str | int) -> int | None:
        if (words := files.get(file)) is None:
            words = files[file] = _read(tree, path, file).split()
        try:
            word = words[key if isinstance(key, int) else words.index(key) + 1]
        except IndexError, ValueError:
            return None
        return number if word.isdigit() and (number := int(word)) < _NO_LIMIT else 0

    for name, places in _IN_GROUP.items():
        file, key, units = places[tree.version - 1]
        if (value := value_of(file, key)) is not None:
            yield name, value if units == 1 else value / units
    for numbers, operation, unit, value in _transfers(tree, path):
        yield f"fs_{operation.lower()}s{unit}_total", value, _device(numbers)
        if unit:
            yield "blkio_device_usage_total", value, _device(numbers), *numbers.split(":"), operation
    if not files["memory.stat"]:
        raise FileNotFoundError(f"cgroup {path} has no memory.stat")
    total = "total_" if tree.version == 1 else ""
    if (used := value_of(*_IN_GROUP["memory_usage_bytes"][tree.version - 1][:2])) is not None:
        yield "memory_working_set_bytes", max(0, used - (value_of("memory.stat", f"{total}inactive_file") or 0))
    for fault in ("pgfault", "pgmajfault"):
        yield "memory_failures_total", value_of("memory.stat", total + fault) or 0, fault, "hierarchy"


def of_processes(pids: list[int]) -> Iterator[Sample]:
    files: list[str] = []
    for pid in pids:
        with contextlib.suppress(OSError):  # it has just ended
            for descriptor in os.listdir(f"/proc/{pid}/fd"):  # noqa: PTH208 - paths cost more than the calls
                with contextlib.suppress(FileNotFoundError):  # it has just been closed
                    files.append(os.readlink(f"/proc/{pid}/fd/{descriptor}"))  # noqa: PTH115
    yield "processes", len(pids)
    yield "file_descriptors", len(files)
    yield "sockets", sum(name.startswith("socket:") for name in files)


def _transfers(tree: CgroupTree, path: str) -> Iterator[tuple[str, str, str, int]]:
    for unit, file, key in (("_bytes", "io_service_bytes", "bytes"), ("", "io_serviced", "ios")):
        for line in _read(tree, path, "io.stat" if tree.version == 2 else f"blkio.throttle.{file}").splitlines():
            numbers, *words = line.replace("=", " ").split()
            values = dict(zip(words[::2], words[1::2], strict=False))
            for operation, short in (("Read", "r"), ("Write", "w")):
                if value := values.get(operation) or values.get(short + key):
                    yield numbers, operation, unit, int(value)


def _device(numbers: str) -> str:
    try:
        return f"/dev/{os.readlink(f'/sys/dev/block/{numbers}').rpartition('/')[2]}"  # noqa: PTH115
    except OSError:  # no block device, as under overlayfs
        return f"/dev/{numbers}"


def _read(tree: CgroupTree, path: str, file: str) -> str:
    try:
        return tree.read(path, file)
    except FileNotFoundError:
        return ""
