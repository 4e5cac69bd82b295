"""The node's capacity, what is allocatable to pods, and what is available now.

Upstream counterparts: kubelet's node container manager and the node part of its stats provider.
"""

import os
from collections.abc import Mapping
from functools import reduce
from pathlib import Path, PurePosixPath

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.linux.cgroups import UNLIMITED, CgroupTree, Limits
from sextant._systems.kubernetes.node.kubeletconfig import KubeletConfiguration
from sextant._systems.kubernetes.node.thresholds import MEMORY, STORAGE, Observation

DEFAULT_RESERVE = {MEMORY: 600 << 20, "pid": 1000}
"""The default ``kubeReserved``, for Sextant's own processes. It is capped at half the capacity."""
_HARD_SIGNALS = {"memory.available": MEMORY, "nodefs.available": STORAGE}
_PROC = Path("/proc")


class NodeCapacity:
    """Computes the node's capacity, allocatable resources and eviction signals.

    It measures the machine, or the cgroup ``cgroupRoot`` or an ancestor with lower limits. Its methods read files.
    """

    def __init__(self, config: KubeletConfiguration, data_dir: Path, tree: CgroupTree | None) -> None:
        self._config = config
        self.data_dir = data_dir
        self._tree = tree

    def capacity(self) -> dict[str, int]:
        """Return the node's capacity: CPU in millicores, memory and storage in bytes, and numbers of PIDs and pods."""
        return {
            "cpu": len(os.sched_getaffinity(0)) * 1000,
            MEMORY: self._memory().capacity,
            STORAGE: _file_system("nodefs", self.data_dir)["nodefs.available"].capacity,
            "pid": self._pids().capacity,
            "pods": self._config.max_pods,
        }

    def kube_reserved(self) -> Mapping[str, int]:
        """Return ``kubeReserved``: the configured amounts, or else the default ones, at most half the capacity."""
        if self._config.kube_reserved is not None:
            return self._config.kube_reserved
        capacity = self.capacity()
        return {name: min(reserve, capacity[name] // 2) for name, reserve in DEFAULT_RESERVE.items()}

    def unreserved(self) -> dict[str, int]:
        """Return the capacity less ``kubeReserved`` and ``systemReserved``: the limits of the pods' cgroup."""
        capacity, own, system = self.capacity(), self.kube_reserved(), self._config.system_reserved
        return {name: max(0, total - own.get(name, 0) - system.get(name, 0)) for name, total in capacity.items()}

    def allocatable(self) -> dict[str, int]:
        """Return Node Allocatable: the capacity minus reservations and hard eviction thresholds."""
        capacity, amounts = self.capacity(), self.unreserved()
        for threshold in self._config.thresholds:
            if (name := _HARD_SIGNALS.get(threshold.signal)) and not threshold.grace_seconds:
                amounts[name] = max(0, amounts[name] - threshold.value.of(capacity[name]))
        return amounts

    def validate(self) -> None:
        """Reject reservations that leave nothing for pods, since a cgroup limit of zero would kill running pods.

        Raises:
            ConfigError: the message names the resource.

        """
        capacity = self.capacity()
        for name, left in self.unreserved().items():
            if capacity[name] and not left:
                raise ConfigError(f"kubelet.yaml: kubeReserved and systemReserved leave no {name} for pods")

    def enforce(self) -> None:
        """Limit the cgroup of all pods to the unreserved capacity.

        Raises:
            OSError: the kernel refuses, as cgroup v1 does while the pods use more than that.

        """
        if self._tree is None:
            return
        amounts = self.unreserved() if self._config.enforces_allocatable else {MEMORY: UNLIMITED, "pid": UNLIMITED}
        self._tree.create(self._config.pods_cgroup)
        for limits in (Limits(pids=amounts["pid"]), Limits(memory_bytes=amounts[MEMORY])):  # the rarer controller last
            self._tree.set_limits(self._config.pods_cgroup, limits)

    def observe(self, image_dir: Path | None = None) -> dict[str, Observation]:
        """Read every eviction signal that this machine has, by signal name.

        ``image_dir`` is a directory on the image file system, for the ``imagefs`` signals.
        """
        found = {"memory.available": self._memory(), "pid.available": self._pids()}
        if pods := self._group_memory(self._config.pods_cgroup):
            found["allocatableMemory.available"] = pods
        return found | _file_system("nodefs", self.data_dir) | _file_system("imagefs", image_dir or self.data_dir)

    def _memory(self) -> Observation:
        fields = dict(line.split()[:2] for line in (_PROC / "meminfo").read_text().splitlines())
        machine = Observation(int(fields["MemAvailable:"]) << 10, int(fields["MemTotal:"]) << 10)
        return reduce(_tighter, map(self._group_memory, self._limiting_groups()), machine)

    def _limiting_groups(self) -> list[str]:
        """Return ``cgroupRoot`` and its ancestors below the hierarchy's root."""
        root = self._config.cgroup_root
        return [root, *(str(parent) for parent in PurePosixPath(root).parents if parent.name)]

    def _group_memory(self, path: str) -> Observation | None:
        """Return a cgroup's available memory and its limit; None if the cgroup is missing or has no memory limit."""
        try:
            usage = self._tree.usage(path) if self._tree else None
        except FileNotFoundError:  # the root of cgroup v2 has no such files
            return None
        if usage is None or usage.memory_limit_bytes == UNLIMITED:
            return None
        return Observation(max(0, usage.memory_limit_bytes - usage.working_set_bytes), usage.memory_limit_bytes)

    def _pids(self) -> Observation:
        most = min(int((_PROC / "sys/kernel" / name).read_text()) for name in ("pid_max", "threads-max"))
        tasks = int((_PROC / "loadavg").read_text().split()[3].partition("/")[2])
        return reduce(_tighter, map(self._group_pids, self._limiting_groups()), Observation(most - tasks, most))

    def _group_pids(self, path: str) -> Observation | None:
        if self._tree is None:
            return None
        root = self._tree.root if self._tree.version == 2 else self._tree.root / "pids"
        group = root / path.lstrip("/")
        try:
            limit, current = ((group / name).read_text().strip() for name in ("pids.max", "pids.current"))
        except FileNotFoundError:
            return None
        return None if limit == "max" else Observation(int(limit) - int(current), int(limit))


def _tighter(machine: Observation, group: Observation | None) -> Observation:
    return Observation(*map(min, machine, group, strict=False)) if group else machine


def _file_system(name: str, directory: Path) -> dict[str, Observation]:
    disk = os.statvfs(directory)
    found = {f"{name}.available": Observation(disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize)}
    if disk.f_files:  # btrfs has no fixed number of inodes
        found[f"{name}.inodesFree"] = Observation(disk.f_ffree, disk.f_files)
    return found
