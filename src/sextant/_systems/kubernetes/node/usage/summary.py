"""The kubelet API's stats and metrics endpoints, as JSON and in the Prometheus text format."""

import asyncio
import math
import os
from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._systems.kubernetes.node.config import NodeConfig
from sextant._systems.kubernetes.node.cri import CRIClient
from sextant._systems.kubernetes.node.machine.capacity import NodeCapacity
from sextant._systems.kubernetes.node.pod.spec import every_container
from sextant._systems.kubernetes.node.runtime_metrics import RuntimeOperationMetrics
from sextant._systems.kubernetes.node.usage.cadvisor import are_in_cgroups, container_metrics, without_counters
from sextant._systems.kubernetes.node.usage.kubeletmetrics import certificate_metrics, eviction_metrics, kubelet_metrics
from sextant._systems.kubernetes.node.usage.stats import read_node_usage, resource_metrics, start_time, summary
from sextant._systems.kubernetes.node.usage.storage import FRESH_SECONDS, VolumeStatsCache, add_storage

METRICS = ("", "cadvisor", "probes", "resource")
TEXT_FORMAT = "text/plain; version=0.0.4; charset=utf-8"


class _Inventory(NamedTuple):
    pods: list[JSONObject]
    stats: list[JSONObject]
    expires: float


class StatsProvider:
    """Collects node and pod stats on demand.

    ``volumes`` measures the pods' volumes; without it, only those that ``claims`` lists are. ``probes`` renders the
    probes' metrics.
    """

    def __init__(
        self,
        config: NodeConfig,
        cri: CRIClient,
        pods: Callable[[], list[JSONObject]],
        counts: RuntimeOperationMetrics,
        claims: Callable[[], Iterable[tuple[str, str, Path]]],
        clock: Clock,
        *,
        volumes: VolumeStatsCache | None = None,
        probes: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._volumes = volumes
        self._probes = probes
        self._config = config
        self._cri = cri
        self._pods = pods
        self._counts = counts
        self._claims = claims
        self._clock = clock
        self._rate = _Rate()
        self._inventory = _Inventory([], [], -math.inf)
        self._tree = CgroupTree(config.cgroup_root) if config.cgroup_root is not None else None
        self.capacity = NodeCapacity(
            config.kubelet, config.data_dir, self._tree if self._tree and self._tree.version else None
        )

    async def summary(self, *, only_cpu_and_memory: bool = False) -> JSONObject:
        """Return the ``/stats/summary`` response. ``only_cpu_and_memory`` spares measuring volumes and logs."""
        usage = await asyncio.to_thread(read_node_usage, self._config.data_dir)
        rate = self._rate.of(usage.cpu_ns, self._clock.monotonic())
        stats = await self._cri.pod_stats()
        pods = {pod["metadata"]["uid"]: pod for pod in self._pods()}
        document = summary(self._config.name, usage, rate, pods.values(), stats, self._clock.now())
        if not only_cpu_and_memory:
            volumes = await self._volume_stats(pods.values())
            await asyncio.to_thread(add_storage, document, pods, volumes, self._config.log_root)
        return document

    async def _volume_stats(self, pods: Iterable[JSONObject]) -> dict[str, list[JSONObject]]:
        """Return the VolumeStats of the pods that have started, by UID."""
        uids = {pod["metadata"]["uid"] for pod in pods if _has_volumes(pod)}
        return await self._volumes.of(uids) if self._volumes else {}

    async def text(self, which: str) -> bytes:
        """Render a metrics endpoint in the Prometheus text format.

        ``which`` names it, such as "resource" or "cadvisor".
        """
        if which == "probes":
            return "".join(f"{line}\n" for line in self._probes()).encode()
        if which == "resource":
            document = await self.summary(only_cpu_and_memory=True)
            return resource_metrics(document, _starts(document)).encode()
        if which == "cadvisor":
            usage = await asyncio.to_thread(read_node_usage, self._config.data_dir)
            cpus, stats = len(os.sched_getaffinity(0)), await self._stats_beside_cgroups()
            text = await asyncio.to_thread(
                container_metrics,
                usage,
                cpus,
                self._pods(),
                stats,
                self._tree,
                self._config.kubelet.pods_cgroup,
                self._clock.now(),
            )
            return text.encode()
        volumes = await self._volume_stats(filter(_has_claims, self._pods()))
        claims = sorted(self._claims())
        text = kubelet_metrics(self._config.name, self._pods(), self._counts, claims, chain(*volumes.values()))
        return (text + await asyncio.to_thread(self._headroom)).encode()

    async def _stats_beside_cgroups(self) -> list[JSONObject]:
        """Return the runtime's PodSandboxStats for cAdvisor's metrics.

        Where those read the counters from the cgroups, they need only the containers and the sizes of their layers.
        The runtime is then asked when a pod has changed, and otherwise once a minute, as cAdvisor measures disks.
        """
        pods, now = self._pods(), self._clock.monotonic()
        if now < self._inventory.expires and pods == self._inventory.pods:
            return self._inventory.stats
        stats = await self._cri.pod_stats()
        if self._tree and are_in_cgroups(pods, stats, self._tree, self._config.kubelet.pods_cgroup):
            self._inventory = _Inventory(pods, [*map(without_counters, stats)], now + FRESH_SECONDS)
        return stats

    def _headroom(self) -> str:
        """Return the metrics that give early warning of resource exhaustion or expiry."""
        config = self._config
        text = eviction_metrics(config.kubelet.thresholds, self.capacity.observe())
        return text + (certificate_metrics(config.tls.cert_file, self._clock.now()) if config.tls else "")


def _has_volumes(pod: JSONObject) -> bool:
    """Whether a pod has volumes and they are mounted, as they are from its first container's start until it ends."""
    is_running = (pod.get("status") or {}).get("phase") == "Running"
    has_started = is_running or any(start_time(pod, container["name"]) for container in every_container(pod))
    return has_started and bool(pod["spec"].get("volumes"))


def _has_claims(pod: JSONObject) -> bool:
    return any({"persistentVolumeClaim", "ephemeral"} & volume.keys() for volume in pod["spec"].get("volumes") or ())


def _starts(document: JSONObject) -> dict[tuple[str, str, str], float]:
    return {
        (pod["podRef"]["namespace"], pod["podRef"]["name"], container["name"]): parse_rfc3339(container["startTime"])
        for pod in document["pods"]
        for container in pod["containers"]
        if container.get("startTime")
    }


class _Rate:
    """The CPU usage rate since the previous reading."""

    def __init__(self) -> None:
        self._before: tuple[int, float] | None = None
        self._rate = 0

    def of(self, cpu_ns: int, now: float) -> int:
        before = self._before
        if before is None or now - before[1] >= 1.0:
            if before is not None:
                self._rate = max(0, int((cpu_ns - before[0]) / (now - before[1])))
            self._before = (cpu_ns, now)
        return self._rate
