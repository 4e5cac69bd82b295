"""A container's resource usage, from its cgroup or else its processes.

Upstream counterpart: moby's ``daemon/stats_unix.go``.
"""

import asyncio
import errno
import os
import re
from collections.abc import AsyncGenerator

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cadvisor import links_of_process
from sextant._shared.foundation.linux.cgroups import CgroupTree, read_kernel_file
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.docker.streams.tasks import find_task
from sextant._systems.containers.docker.times import format_time
from sextant._systems.containers.runtime.system.processes import container_pids, usage_of

_INTERVAL_SECONDS = 1.0
_NANOSECONDS_PER_TICK = 10_000_000
_ABSENT = (errno.ENOENT, errno.ENODEV, errno.ENXIO, errno.ESRCH)
"""The errors for a file of a missing controller, or of a cgroup or process that has just ended."""
_BLOCK_IO_LISTS = (
    "io_service_bytes",
    "io_serviced",
    "io_queue",
    "io_service_time",
    "io_wait_time",
    "io_merged",
    "io_time",
    "sectors",
)
_LINK_COLUMNS = {
    f"{direction}_{counter}": first + offset
    for direction, first in (("rx", 0), ("tx", 8))
    for offset, counter in enumerate(("bytes", "packets", "errors", "dropped"))
}
"""The columns of /proc/net/dev."""


async def sample_stats(daemon: Daemon, store: ContainerStore, container: Container) -> AsyncGenerator[JSONObject]:
    """Yield a sample each second until the container is removed. While it does not run, the samples are empty."""
    previous = _empty_sample()
    while True:
        sample = _empty_sample()
        if task := find_task(store, container):
            group = _Group(daemon.context.cgroups, task.cgroups_path)
            sample |= await asyncio.to_thread(_usage, group, task.pid)
            sample["read"] = format_time(daemon.now())
            if container.host_config["NetworkMode"] != "host" and (networks := _networks(task.pid)):
                sample["networks"] = networks
        sample |= {"preread": previous["read"], "precpu_stats": previous["cpu_stats"]}
        yield sample | {"name": f"/{container.name}", "id": container.id}
        previous = sample
        await first_of(daemon.clock.sleep(_INTERVAL_SECONDS), store.wait(container, "removed"))
        if container not in store:
            return


class _Group:
    """A cgroup's files. Those of a missing controller, or of a group that has just ended, read as empty."""

    def __init__(self, tree: CgroupTree, path: str) -> None:
        self.tree = tree
        self._path = path

    def text(self, file: str) -> str:
        try:
            return self.tree.read(self._path, file).strip()
        except OSError as error:
            if error.errno not in _ABSENT:
                raise
            return ""

    def number(self, file: str) -> int:
        text = self.text(file)
        return int(text) if text.isdecimal() else 0

    def keyed(self, file: str) -> dict[str, int]:
        return {key: int(value) for key, value in re.findall(r"(\S+) (\d+)", self.text(file))}


def _empty_sample() -> JSONObject:
    return {
        "read": format_time(0),
        "pids_stats": {},
        "blkio_stats": {f"{name}_recursive": None for name in _BLOCK_IO_LISTS},
        "num_procs": 0,
        "storage_stats": {},
        "cpu_stats": _cpu(0, 0, 0, {}),
        "memory_stats": {},
    }


def _usage(group: _Group, first_pid: int) -> JSONObject:
    block_io: JSONObject = {}
    if group.tree.version:
        cpu, memory, block_io = _usage_v2(group) if group.tree.version == 2 else _usage_v1(group)
        memory["stats"] = group.keyed("memory.stat")
        pids = {"current": group.number("pids.current"), "limit": group.number("pids.max")}
    else:
        usage = usage_of(container_pids(first_pid))
        cpu = _cpu(usage.cpu_ns, usage.kernel_ns, usage.user_ns, {})
        memory = {"usage": usage.memory_bytes, "limit": 0, "stats": {"anon": usage.anonymous_bytes}}
        pids = {"current": usage.threads}
    machine_ticks = read_kernel_file("/proc/stat").split(maxsplit=8)[1:8]
    cpu["system_cpu_usage"] = sum(map(int, machine_ticks)) * _NANOSECONDS_PER_TICK
    cpu["online_cpus"] = os.cpu_count()
    machine_memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    memory["limit"] = min(memory["limit"] or machine_memory, machine_memory)
    return {
        "cpu_stats": cpu,
        "memory_stats": {key: value for key, value in memory.items() if value},
        "pids_stats": {key: value for key, value in pids.items() if value},
        "blkio_stats": {f"{name}_recursive": block_io.get(name) for name in _BLOCK_IO_LISTS},
    }


def _usage_v1(group: _Group) -> tuple[JSONObject, JSONObject, JSONObject]:
    ticks = group.keyed("cpuacct.stat")
    kernel, user = (ticks.get(mode, 0) * _NANOSECONDS_PER_TICK for mode in ("system", "user"))
    cpu = _cpu(group.number("cpuacct.usage"), kernel, user, group.keyed("cpu.stat"))
    cpu["cpu_usage"]["percpu_usage"] = list(map(int, group.text("cpuacct.usage_percpu").split()))
    memory = {name: group.number(f"memory.{name}_in_bytes") for name in ("usage", "max_usage", "limit")}
    memory["failcnt"] = group.number("memory.failcnt")
    block_io = {}
    for name in _BLOCK_IO_LISTS:
        lines = re.findall(r"(\d+):(\d+) (\w+) (\d+)", group.text(f"blkio.throttle.{name}"))
        block_io[name] = [_block_io(*line) for line in lines]
    return cpu, memory, block_io


def _usage_v2(group: _Group) -> tuple[JSONObject, JSONObject, JSONObject]:
    counters = group.keyed("cpu.stat")
    total, kernel, user = (counters.get(f"{name}_usec", 0) * 1000 for name in ("usage", "system", "user"))
    counters["throttled_time"] = counters.get("throttled_usec", 0) * 1000
    memory = {"usage": group.number("memory.current"), "limit": group.number("memory.max")}
    memory["failcnt"] = group.keyed("memory.events").get("oom", 0)
    transfers = []
    for major, minor, read, written in re.findall(r"(\d+):(\d+) rbytes=(\d+) wbytes=(\d+)", group.text("io.stat")):
        transfers += [_block_io(major, minor, "read", read), _block_io(major, minor, "write", written)]
    return _cpu(total, kernel, user, counters), memory, {"io_service_bytes": transfers or None}


def _cpu(total: int, kernel: int, user: int, throttling: dict[str, int]) -> JSONObject:
    return {
        "cpu_usage": {"total_usage": total, "usage_in_kernelmode": kernel, "usage_in_usermode": user},
        "throttling_data": {
            "periods": throttling.get("nr_periods", 0),
            "throttled_periods": throttling.get("nr_throttled", 0),
            "throttled_time": throttling.get("throttled_time", 0),
        },
    }


def _block_io(major: str, minor: str, operation: str, value: str) -> JSONObject:
    return {"major": int(major), "minor": int(minor), "op": operation, "value": int(value)}


def _networks(pid: int) -> JSONObject:
    try:
        links = links_of_process(pid)
    except OSError as error:
        if error.errno not in _ABSENT:
            raise
        return {}
    return {link: {name: row[column] for name, column in _LINK_COLUMNS.items()} for link, row in links.items()}
