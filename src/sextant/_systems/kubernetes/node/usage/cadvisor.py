"""The ``/metrics/cadvisor`` endpoint: container metrics with cAdvisor's names and labels.

Values are read from the cgroups. Where those are out of reach, the runtime's statistics give the most important ones.
Upstream counterpart: cAdvisor's ``metrics`` as the kubelet serves them.
"""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain
from pathlib import Path
from typing import Any

from sextant._shared.foundation.exposition import label_text
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.linux import cadvisor
from sextant._shared.foundation.linux.cadvisor import Sample
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._systems.kubernetes.node.pod.criconfig import PODS_CGROUP, cgroup_parent, linux_resources
from sextant._systems.kubernetes.node.pod.spec import every_container
from sextant._systems.kubernetes.node.usage.stats import NANO, NodeUsage, Samples, start_time

_NETWORK = {
    "rxBytes": "network_receive_bytes_total",
    "rxErrors": "network_receive_errors_total",
    "txBytes": "network_transmit_bytes_total",
    "txErrors": "network_transmit_errors_total",
}
_MEMORY: dict[str, tuple[str, ...]] = {
    "workingSetBytes": ("memory_working_set_bytes",),
    "usageBytes": ("memory_usage_bytes",),
    "rssBytes": ("memory_rss",),
    "pageFaults": ("memory_failures_total", "pgfault", "hierarchy"),
    "majorPageFaults": ("memory_failures_total", "pgmajfault", "hierarchy"),
}
_NO_LABELS = dict.fromkeys(("container", "id", "image", "name", "namespace", "pod"), "")


def container_metrics(
    usage: NodeUsage,
    cpus: int,
    pods: Iterable[JSONMapping],
    stats: Iterable[JSONMapping],
    tree: CgroupTree | None,
    pods_cgroup: str = PODS_CGROUP,
    now: float = 0.0,
) -> str:
    """Render ``/metrics/cadvisor`` from the node's ``usage`` and its number of ``cpus``, at the Unix time ``now``.

    ``pods`` are API objects, ``stats`` the runtime's PodSandboxStats, and ``pods_cgroup`` the parent cgroup of all
    pods.
    """
    page = _Page(Samples(), tree if tree is not None and tree.version else None, usage.memory_total, now)
    page.samples.add("machine_cpu_cores", "gauge", cpus)
    page.samples.add("machine_memory_bytes", "gauge", usage.memory_total)
    page.add({"id": "/"}, _of_machine(usage))
    if page.tree is not None and page.tree.exists(pods_cgroup):
        page.add({"id": pods_cgroup}, page.of_cgroup(pods_cgroup))
    for pod, linux in _paired(pods, stats):
        page.add_pod(pod, linux, cgroup_parent(pod, pods_cgroup))
    return page.samples.text()


def are_in_cgroups(
    pods: Iterable[JSONMapping], stats: Iterable[JSONMapping], tree: CgroupTree, pods_cgroup: str
) -> bool:
    """Whether each container of the PodSandboxStats ``stats`` runs in the cgroup that ``container_metrics`` reads."""
    return bool(tree.version) and all(
        tree.counted_pids(f"{cgroup_parent(pod, pods_cgroup)}/{container['attributes']['id']}")
        for pod, linux in _paired(pods, stats)
        for container in linux.get("containers") or ()
    )


def without_counters(stats: JSONMapping) -> JSONObject:
    """Reduce PodSandboxStats to what cgroups and processes do not tell: containers, layers and the interface's name."""
    linux = stats.get("linux") or {}
    containers = [
        {key: container.get(key) for key in ("attributes", "writableLayer")}
        for container in linux.get("containers") or ()
    ]
    network = linux.get("network") or {}
    if containers and (interface := network.get("defaultInterface")):
        network = {"defaultInterface": {"name": interface.get("name")}}
    return {"attributes": stats.get("attributes"), "linux": {"containers": containers, "network": network}}


def _paired(pods: Iterable[JSONMapping], stats: Iterable[JSONMapping]) -> Iterator[tuple[JSONMapping, JSONMapping]]:
    """Yield each pod that has PodSandboxStats, with their part ``linux``."""
    by_uid = {pod["metadata"]["uid"]: pod for pod in pods}
    for stat in stats:
        if pod := by_uid.get(((stat.get("attributes") or {}).get("metadata") or {}).get("uid") or ""):
            yield pod, stat.get("linux") or {}


@dataclass(frozen=True, slots=True)
class _Page:
    """The samples of one scrape."""

    samples: Samples
    tree: CgroupTree | None
    memory_total: int
    now: float

    def add_pod(self, pod: JSONMapping, linux: JSONMapping, cgroup: str) -> None:
        labels = {"namespace": pod["metadata"]["namespace"], "pod": pod["metadata"]["name"]}
        started = _of_start((pod.get("status") or {}).get("startTime"))
        self.add(
            {**labels, "id": cgroup}, _of_stats(linux), self.of_cgroup(cgroup), self._of_network(linux, cgroup), started
        )
        specs = {container["name"]: container for container in every_container(pod)}
        for stats in linux.get("containers") or ():
            name, container_id = stats["attributes"]["metadata"]["name"], stats["attributes"]["id"]
            spec, path = specs.get(name) or {"name": name}, f"{cgroup}/{container_id}"
            self.add(
                {**labels, "container": name, "id": path, "image": spec.get("image") or "", "name": container_id},
                _of_stats(stats),
                _of_spec(pod, spec, self.memory_total),
                _of_layer(stats.get("writableLayer") or {}),
                _of_start(start_time(pod, name)),
                self.of_cgroup(path),
                cadvisor.of_processes(self.tree.counted_pids(path)) if self.tree else (),
            )

    def add(self, labels: Mapping[str, str], *sources: Iterable[Sample]) -> None:
        """Add the samples of one cgroup. Of two samples of one series, the later counts."""
        series = {sample[:1] + sample[2:]: sample[1] for sample in chain(*sources)}
        if self.now:
            series["last_seen",] = int(self.now)
        has_quota = series.get(("spec_cpu_quota",)) or series.get(("cpu_cfs_periods_total",))
        common = label_text({**_NO_LABELS, **labels}.items()).removesuffix("}")
        for key, value in series.items():
            if has_quota or not key[0].startswith(("cpu_cfs_", "spec_cpu_quota")):  # dashboards divide by these
                name, kind, ending = _series(*key)
                self.samples.add_line(name, kind, f"{name}{common}{ending} {value!r}")

    def of_cgroup(self, path: str) -> Iterator[Sample]:
        if self.tree is not None:
            with contextlib.suppress(OSError):  # its container has just exited, or the runtime names it otherwise
                yield from cadvisor.of_cgroup(self.tree, path)

    def _of_network(self, linux: JSONMapping, cgroup: str) -> Iterator[Sample]:
        """Yield a pod's traffic. The runtime does not count packets, so a process of the pod is asked for them."""
        interface = (linux.get("network") or {}).get("defaultInterface") or {}
        for key in _NETWORK.keys() & interface.keys():
            yield _NETWORK[key], _value(interface[key]), str(interface.get("name") or "")
        if self.tree is not None and interface and (first := next(iter(linux.get("containers") or ()), None)):
            for pid in self.tree.counted_pids(f"{cgroup}/{first['attributes']['id']}")[:1]:
                with contextlib.suppress(OSError):  # it has just exited
                    yield from cadvisor.of_links(cadvisor.links_of_process(pid))


@lru_cache(maxsize=1024)
def _series(name: str, *own: str) -> tuple[str, str, str]:
    """Return a series' full name, its type, and the end of its label set, which has the values ``own``."""
    labels = dict(zip(cadvisor.OWN_LABELS[name], own, strict=True))
    labels |= {"cpu": "total"} if name == "cpu_usage_seconds_total" else {}
    ending = f",{label_text(labels.items())[1:]}" if labels else "}"
    return f"container_{name}", "counter" if cadvisor.is_counter(name) else "gauge", ending


def _of_machine(usage: NodeUsage) -> Iterator[Sample]:
    used = usage.memory_total - usage.memory_available
    yield "cpu_usage_seconds_total", usage.cpu_ns / NANO
    yield "memory_working_set_bytes", used
    yield "memory_usage_bytes", used
    yield "memory_rss", usage.memory_rss
    yield "spec_memory_limit_bytes", usage.memory_total
    yield "start_time_seconds", int(usage.boot_time)
    yield from cadvisor.of_links(usage.links)


def _of_stats(stats: JSONMapping) -> Iterator[Sample]:
    if cpu := stats.get("cpu"):
        yield "cpu_usage_seconds_total", _value(cpu.get("usageCoreNanoSeconds")) / NANO
    for key, value in (stats.get("memory") or {}).items():
        if key in _MEMORY:
            name, *own = _MEMORY[key]
            yield name, _value(value), *own


def _of_spec(pod: JSONMapping, container: JSONMapping, memory: int) -> Iterator[Sample]:
    resources = linux_resources(pod, container, memory)
    yield "spec_cpu_shares", resources["cpuShares"]
    yield "spec_memory_limit_bytes", resources.get("memoryLimitInBytes") or 0
    if "cpuQuota" in resources:
        yield "spec_cpu_quota", resources["cpuQuota"]
        yield "spec_cpu_period", resources["cpuPeriod"]


def _of_layer(layer: JSONMapping) -> list[Sample]:
    used = _value(layer.get("usedBytes"))
    if mountpoint := (layer.get("fsId") or {}).get("mountpoint"):
        with contextlib.suppress(OSError):  # the runtime has a mount namespace of its own
            return cadvisor.of_disk(Path(mountpoint), used)
    return [("fs_usage_bytes", used, "")]


def _of_start(time: str | None) -> list[Sample]:
    return [("start_time_seconds", int(parse_rfc3339(time)))] if time else []


def _value(wrapped: Any) -> int:
    return int((wrapped or {}).get("value") or 0)
