"""The kubelet API's stats and metrics endpoints, as JSON and in the Prometheus text format."""

import asyncio
import os
from collections.abc import Callable, Iterable
from pathlib import Path

from sextant.apimachinery.meta import parse_rfc3339
from sextant.foundation.cgroups import CgroupTree
from sextant.foundation.clock import Clock
from sextant.foundation.jsonio import JSONObject
from sextant.node.config import NodeConfig
from sextant.node.cri import CRIClient
from sextant.node.machine.capacity import NodeCapacity
from sextant.node.runtime_metrics import RuntimeOperationMetrics
from sextant.node.usage.cadvisor import container_metrics
from sextant.node.usage.kubeletmetrics import certificate_metrics, eviction_metrics, kubelet_metrics
from sextant.node.usage.stats import read_node_usage, resource_metrics, summary

METRICS = ("", "cadvisor", "resource")
TEXT_FORMAT = "text/plain; version=0.0.4; charset=utf-8"


class StatsProvider:
    """Collects node and pod stats on demand. ``claims`` lists the persistent volumes in use."""

    def __init__(
        self,
        config: NodeConfig,
        cri: CRIClient,
        pods: Callable[[], list[JSONObject]],
        counts: RuntimeOperationMetrics,
        claims: Callable[[], Iterable[tuple[str, str, Path]]],
        clock: Clock,
    ) -> None:
        self._config = config
        self._cri = cri
        self._pods = pods
        self._counts = counts
        self._claims = claims
        self._clock = clock
        self._rate = _Rate()
        self._tree = CgroupTree(config.cgroup_root) if config.cgroup_root is not None else None

    async def summary(self) -> JSONObject:
        """Return the ``/stats/summary`` response."""
        usage = await asyncio.to_thread(read_node_usage, self._config.data_dir)
        rate = self._rate.of(usage.cpu_ns, self._clock.monotonic())
        stats = await self._cri.pod_stats()
        return summary(self._config.name, usage, rate, self._pods(), stats, self._clock.now())

    async def text(self, which: str) -> bytes:
        """Render a metrics endpoint in the Prometheus text format.

        ``which`` names it, such as "resource" or "cadvisor".
        """
        if which == "resource":
            document = await self.summary()
            return resource_metrics(document, _starts(document)).encode()
        if which == "cadvisor":
            usage = await asyncio.to_thread(read_node_usage, self._config.data_dir)
            cpus, stats = len(os.sched_getaffinity(0)), await self._cri.pod_stats()
            text = await asyncio.to_thread(
                container_metrics, usage, cpus, self._pods(), stats, self._tree, self._config.kubelet.pods_cgroup
            )
            return text.encode()
        claims = sorted(self._claims())
        text = kubelet_metrics(self._config.name, self._pods(), self._counts, claims)
        return (text + await asyncio.to_thread(self._headroom)).encode()

    def _headroom(self) -> str:
        """Return the metrics that give early warning of resource exhaustion or expiry."""
        config = self._config
        capacity = NodeCapacity(
            config.kubelet, config.data_dir, self._tree if self._tree and self._tree.version else None
        )
        text = eviction_metrics(config.kubelet.thresholds, capacity.observe())
        return text + (certificate_metrics(config.tls.cert_file, self._clock.now()) if config.tls else "")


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
