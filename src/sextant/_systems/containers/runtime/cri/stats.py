"""Resource usage of containers and pods, from their cgroups or else their processes, and their network links."""

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.files.trees import tree_usage
from sextant._shared.foundation.linux.cgroups import CgroupTree, Usage
from sextant._shared.foundation.linux.netns import link_counters
from sextant._systems.containers.runtime.cri import metrics
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.pods import declared_volumes
from sextant._systems.containers.runtime.pods.state import RUNNING, Container, Sandbox, State
from sextant._systems.containers.runtime.system.processes import container_pids, usage_of

_LAYER_SECONDS = 60.0
_LAYER_DRIFT = 0.001
"""A writable layer's cached size is remeasured early once the file system's usage changes by this fraction."""
# Columns of /proc/net/dev.
_INTERFACE_COUNTERS = (("rxBytes", 0), ("rxErrors", 2), ("txBytes", 8), ("txErrors", 10))


class StatsService:
    """Collects CRI stats. Rates cover the time since the previous request for the same object."""

    def __init__(self, state: State, cgroups: CgroupTree, snapshotter: Snapshotter, clock: Clock) -> None:
        self._state = state
        self._cgroups = cgroups
        self._snapshotter = snapshotter
        self._clock = clock
        self._samples: dict[str, tuple[float, int, int]] = {}
        self._cpu_totals: dict[str, tuple[int, int]] = {}
        """Without cgroups: the last sum over the processes, and the total of its increases."""
        self._layers: dict[str, tuple[float, int, int, tuple[float, float]]] = {}

    def container(self, container: Container) -> dict[str, Any]:
        """Return a CRI ``ContainerStats`` message. For a container that is not running, it has only disk usage."""
        document: dict[str, Any] = {"attributes": _attributes(container.id, container.metadata, container.config)}
        if container.state == RUNNING and self._cgroups.version:
            document |= self._cgroup_usage(container.id, container.cgroups_path)
        elif container.state == RUNNING:
            document |= self._process_usage(container.id, container_pids(container.pid))
        return document | {"writableLayer": self._layer(container)}

    def sandbox(self, sandbox: Sandbox) -> dict[str, Any]:
        """Return a sandbox's resource usage as a CRI ``PodSandboxStats`` message."""
        containers = [c for c in self._state.containers_of(sandbox.id) if c.state == RUNNING]
        linux: dict[str, Any] = {"containers": [self.container(c) for c in containers]}
        pids: list[int] = []
        if sandbox.cgroup_parent and self._cgroups.exists(sandbox.cgroup_parent):
            linux |= self._cgroup_usage(sandbox.id, sandbox.cgroup_parent)
            pids = self._cgroups.counted_pids(sandbox.cgroup_parent)
            linux["process"] = {"timestamp": self.now(), "processCount": {"value": len(pids)}}
        elif not self._cgroups.version:
            pids = [pid for container in containers for pid in container_pids(container.pid)]
            linux |= self._process_usage(sandbox.id, pids)
            linux["process"] = {"timestamp": self.now(), "processCount": {"value": len(pids)}}
        if sandbox.address:
            linux["network"] = self._network(sandbox, pids)
        return {"attributes": _attributes(sandbox.id, sandbox.metadata, sandbox.config), "linux": linux}

    def _cgroup_usage(self, key: str, path: str) -> dict[str, Any]:
        try:
            usage = self._cgroups.usage(path)
        except OSError:
            return {}  # it has just ended
        return self._describe(key, usage)

    def _process_usage(self, key: str, pids: list[int]) -> dict[str, Any]:
        """Describe the sum over processes. The CPU counter does not fall when one ends and takes its time along."""
        if not pids:
            return {}
        summed = usage_of(pids)
        previous, total = self._cpu_totals.get(key, (0, 0))
        total += max(0, summed.cpu_ns - previous)
        self._cpu_totals[key] = (summed.cpu_ns, total)
        usage = Usage(
            cpu_ns=total,
            memory_bytes=summed.memory_bytes,
            working_set_bytes=summed.memory_bytes,
            rss_bytes=summed.anonymous_bytes,
            page_faults=summed.page_faults,
            major_page_faults=summed.major_page_faults,
        )
        return self._describe(key, usage)

    def _describe(self, key: str, usage: Usage) -> dict[str, Any]:
        now = self.now()
        memory: dict[str, Any] = {
            "timestamp": now,
            "workingSetBytes": {"value": usage.working_set_bytes},
            "usageBytes": {"value": usage.memory_bytes},
            "rssBytes": {"value": usage.rss_bytes},
            "pageFaults": {"value": usage.page_faults},
            "majorPageFaults": {"value": usage.major_page_faults},
        }
        if usage.memory_limit_bytes > 0:
            available = max(0, usage.memory_limit_bytes - usage.working_set_bytes)
            memory["availableBytes"] = {"value": available}
        cpu = {
            "timestamp": now,
            "usageCoreNanoSeconds": {"value": usage.cpu_ns},
            "usageNanoCores": {"value": self._rate(key, usage)},
        }
        return {"cpu": cpu, "memory": memory}

    def _rate(self, key: str, usage: Usage) -> int:
        now = self._clock.monotonic()
        before, used, rate = self._samples.get(key, (now, usage.cpu_ns, 0))
        if now - before >= 1.0:  # closer questions get the last answer: the difference would be noise
            rate = max(0, int((usage.cpu_ns - used) / (now - before)))
            before, used = now, usage.cpu_ns
        self._samples[key] = (before, used, rate)
        return rate

    def _layer(self, container: Container) -> dict[str, Any]:
        now = self._clock.monotonic()
        free = _free_fractions(self._snapshotter.directory)
        at, size, inodes, free_then = self._layers.get(container.id, (-_LAYER_SECONDS, 0, 0, free))
        # Eviction ranks pods by these numbers: a stale one would spare the pod that is filling the disk.
        has_drifted = any(abs(before - after) >= _LAYER_DRIFT for before, after in zip(free_then, free, strict=True))
        if (now - at >= _LAYER_SECONDS or has_drifted) and self._snapshotter.get(container.snapshot_key):
            size, inodes = self._snapshotter.usage(container.snapshot_key)
            volume_size, volume_inodes = tree_usage(self._state.directory(container) / declared_volumes.FOLDER)
            size, inodes = size + volume_size, inodes + volume_inodes
            self._layers[container.id] = (now, size, inodes, free)
        return {
            "timestamp": self.now(),
            "fsId": {"mountpoint": str(self._snapshotter.directory)},
            "usedBytes": {"value": size},
            "inodesUsed": {"value": inodes},
        }

    def _network(self, sandbox: Sandbox, pids: Iterable[int]) -> dict[str, Any]:
        interfaces = [
            {"name": link, **{name: {"value": counters[column]} for name, column in _INTERFACE_COUNTERS}}
            for link, counters in _links(sandbox, pids).items()
        ]
        default = next((interface for interface in interfaces if interface["name"] == "eth0"), {"name": "eth0"})
        return {"timestamp": self.now(), "defaultInterface": default, "interfaces": interfaces}

    def metrics(self, sandbox: Sandbox) -> dict[str, Any]:
        """Return the metrics of a sandbox and its running containers as a CRI ``PodSandboxMetrics`` message."""
        containers = []
        for container in (
            container for container in self._state.containers_of(sandbox.id) if container.state == RUNNING
        ):
            with contextlib.suppress(OSError):  # it has just ended
                samples = [
                    ("last_seen", self.now() // 10**9),
                    ("start_time_seconds", container.started_at // 10**9),
                    *metrics.of_disk(self._snapshotter.directory, self._layer(container)["usedBytes"]["value"]),
                    *(metrics.of_group(self._cgroups, container.cgroups_path) if self._cgroups.version else ()),
                ]
                containers.append({"containerId": container.id, "metrics": metrics.render(samples, sandbox, container)})
        own = metrics.render(metrics.of_links(_links(sandbox)), sandbox, None)
        return {"podSandboxId": sandbox.id, "metrics": own, "containerMetrics": containers}

    def forget_missing(self) -> None:
        """Drop the cached samples of removed containers and sandboxes."""
        known = self._state.containers.keys() | self._state.sandboxes.keys()
        for table in (self._samples, self._cpu_totals, self._layers):
            for key in [key for key in list(table) if key not in known]:
                table.pop(key, None)

    def now(self) -> int:
        return int(self._clock.now() * 1e9)


def _free_fractions(directory: Path) -> tuple[float, float]:
    """Return the fractions of a file system's blocks and inodes that are free."""
    disk = os.statvfs(directory)
    return disk.f_bfree / (disk.f_blocks or 1), disk.f_ffree / (disk.f_files or 1)


def _links(sandbox: Sandbox, pids: Iterable[int] = ()) -> dict[str, list[int]]:
    try:
        return link_counters(Path(sandbox.namespaces["net"]), pids) if "net" in sandbox.namespaces else {}
    except OSError:
        return {}  # it has been stopped


def _attributes(key: str, metadata: dict[str, Any], config: dict[str, Any]) -> dict[str, Any]:
    labels, annotations = config.get("labels") or {}, config.get("annotations") or {}
    return {"id": key, "metadata": metadata, "labels": labels, "annotations": annotations}
