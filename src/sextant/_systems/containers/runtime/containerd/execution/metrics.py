"""A task's cgroup counters, as the ``Metrics`` messages of containerd's cgroups library."""

import contextlib
import re

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._systems.containers.runtime.containerd.protocol import CGROUPS, pack

_UNLIMITED = 2**64 - 1
_NS_PER_TICK = 10_000_000
_V1_SPELLINGS = {"pgpg": "pg_pg_", "pgfault": "pg_fault", "pgmajfault": "pg_maj_fault", "memsw": "swap", "nr_": ""}
_V1_MEMORY = {"usage": "memory", "swap": "memory.memsw", "kernel": "memory.kmem", "kernelTcp": "memory.kmem.tcp"}
_V1_ENTRY = {"limit": "limit_in_bytes", "usage": "usage_in_bytes", "max": "max_usage_in_bytes", "failcnt": "failcnt"}
_V2_MEMORY = {
    "usage": "current",
    "usageLimit": "max",
    "maxUsage": "peak",
    "swapUsage": "swap.current",
    "swapLimit": "swap.max",
    "swapMaxUsage": "swap.peak",
}


def metrics_of(cgroups: CgroupTree, path: str) -> JSONObject:
    """Return the counters of the cgroup ``path`` in an ``Any``. What the kernel does not count is left out."""
    group = _Group(cgroups, path)
    message = _v2(group) if cgroups.version == 2 else _v1(group)
    return pack(f"io.containerd.cgroups.v{cgroups.version}.Metrics", message, CGROUPS)


class _Group:
    def __init__(self, cgroups: CgroupTree, path: str) -> None:
        self._cgroups = cgroups
        self._path = path

    def text(self, file: str) -> str:
        with contextlib.suppress(FileNotFoundError):
            return self._cgroups.read(self._path, file).strip()
        return ""

    def number(self, file: str, unlimited: int = _UNLIMITED) -> int | None:
        text = self.text(file).replace("max", str(unlimited))
        return int(text) if text else None

    def numbers(self, prefix: str, files: dict[str, str]) -> JSONObject:
        return {field: self.number(f"{prefix}.{file}") for field, file in files.items()}

    def keyed(self, file: str) -> JSONObject:
        """Read a flat keyed file, with its keys spelled as the message's fields."""
        text = self.text(file)
        for kernels, ours in _V1_SPELLINGS.items() if self._cgroups.version == 1 else ():
            text = text.replace(kernels, ours)
        words = re.sub(r"_(.)", lambda found: found[1].upper(), text).split()
        return dict(zip(words[::2], map(int, words[1::2]), strict=True))

    def nested(self, file: str) -> dict[str, JSONObject]:
        """Read a nested keyed file, whose lines are ``KEY NAME=VALUE...``."""
        return {line.split()[0]: dict(re.findall(r"(\S+)=(\S+)", line)) for line in self.text(file).splitlines()}


def _v1(group: _Group) -> JSONObject:
    ticks, throttling = group.keyed("cpuacct.stat"), group.keyed("cpu.stat")
    usage = {
        "total": group.number("cpuacct.usage"),
        "user": ticks.get("user", 0) * _NS_PER_TICK,
        "kernel": ticks.get("system", 0) * _NS_PER_TICK,
        "perCpu": group.text("cpuacct.usage_percpu").split(),
    }
    entries = {field: group.numbers(prefix, _V1_ENTRY) for field, prefix in _V1_MEMORY.items()}
    return {
        "pids": {"current": group.number("pids.current"), "limit": group.number("pids.max", unlimited=0)},
        "cpu": {"usage": usage, "throttling": {**throttling, "throttledPeriods": throttling.get("throttled")}},
        "memory": group.keyed("memory.stat") | entries,
        "memoryOomControl": group.keyed("memory.oom_control"),
        "blkio": {
            "ioServiceBytesRecursive": _block_io(group.text("blkio.throttle.io_service_bytes")),
            "ioServicedRecursive": _block_io(group.text("blkio.throttle.io_serviced")),
        },
    }


def _block_io(text: str) -> list[JSONObject]:
    lines = re.finditer(r"(?P<major>\d+):(?P<minor>\d+) (?P<op>\w+) (?P<value>\d+)", text)
    return [line.groupdict() for line in lines]


def _v2(group: _Group) -> JSONObject:
    devices = [
        {"major": device.partition(":")[0], "minor": device.partition(":")[2], **counters}
        for device, counters in group.nested("io.stat").items()
    ]
    return {
        "pids": group.numbers("pids", {"current": "current", "limit": "max"}),
        "cpu": group.keyed("cpu.stat"),
        "memory": group.keyed("memory.stat") | group.numbers("memory", _V2_MEMORY),
        "memoryEvents": group.keyed("memory.events"),
        "io": {"usage": devices},
    }
