"""The ``/metrics/cadvisor`` endpoint: container metrics with cAdvisor's names and labels.

Upstream counterpart: cAdvisor's ``metrics`` as the kubelet serves them.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sextant.foundation.cgroups import CgroupTree
from sextant.foundation.jsonio import JSONMapping
from sextant.node.pod.criconfig import PODS_CGROUP, cgroup_parent, linux_resources
from sextant.node.pod.spec import every_container
from sextant.node.usage import counters
from sextant.node.usage.stats import NANO, NodeUsage, Samples

_NETWORK = {
    "rxBytes": "container_network_receive_bytes_total",
    "rxErrors": "container_network_receive_errors_total",
    "txBytes": "container_network_transmit_bytes_total",
    "txErrors": "container_network_transmit_errors_total",
}


@dataclass(frozen=True, slots=True)
class Throttling:
    """A cgroup's CPU throttling counters."""

    periods: int = 0
    throttled: int = 0
    seconds: float = 0.0


def read_throttling(tree: CgroupTree | None, path: str) -> Throttling | None:
    """Read a cgroup's CPU throttling counters; None if the cgroup is missing or has no quota."""
    if tree is None:
        return None
    place = (tree.root if tree.version == 2 else tree.root / "cpu") / path.lstrip("/") / "cpu.stat"
    try:
        values = dict(line.split() for line in Path(place).read_text().splitlines())
    except OSError:
        return None
    if not int(values.get("nr_periods", 0)):
        return None
    seconds = (
        int(values["throttled_usec"]) / 1e6 if "throttled_usec" in values else int(values["throttled_time"]) / NANO
    )
    return Throttling(int(values["nr_periods"]), int(values["nr_throttled"]), seconds)


def container_metrics(
    usage: NodeUsage,
    cpus: int,
    pods: Iterable[JSONMapping],
    stats: Iterable[JSONMapping],
    tree: CgroupTree | None,
    pods_cgroup: str = PODS_CGROUP,
) -> str:
    """Render ``/metrics/cadvisor`` from the node's ``usage`` and its number of ``cpus``.

    ``pods`` are API objects, ``stats`` the runtime's PodSandboxStats, and ``pods_cgroup`` the parent cgroup of all
    pods.
    """
    samples = Samples()
    samples.add("machine_cpu_cores", "gauge", cpus)
    samples.add("machine_memory_bytes", "gauge", usage.memory_total)
    _add_usage(
        samples,
        {"container": "", "id": "/", "image": "", "name": "", "namespace": "", "pod": ""},
        {
            "cpu": {"usageCoreNanoSeconds": {"value": usage.cpu_ns}},
            "memory": {
                "workingSetBytes": {"value": usage.memory_total - usage.memory_available},
                "usageBytes": {"value": usage.memory_total - usage.memory_available},
            },
        },
    )
    by_uid = {pod["metadata"]["uid"]: pod for pod in pods}
    for stat in stats:
        pod = by_uid.get(((stat.get("attributes") or {}).get("metadata") or {}).get("uid") or "")
        if pod is not None:
            _add_pod(samples, pod, stat.get("linux") or {}, usage.memory_total, tree, cgroup_parent(pod, pods_cgroup))
    return samples.text()


def _add_pod(
    samples: Samples, pod: JSONMapping, linux: JSONMapping, memory: int, tree: CgroupTree | None, group: str
) -> None:
    meta = pod["metadata"]
    own = {"namespace": meta["namespace"], "pod": meta["name"]}
    labels = {"container": "", "id": group, "image": "", "name": "", **own}
    _add_usage(samples, labels, linux)
    _add_throttling(samples, labels, read_throttling(tree, group))
    interface = (linux.get("network") or {}).get("defaultInterface") or {}
    for key, name in _NETWORK.items():
        if key in interface:
            place = {**labels, "interface": str(interface.get("name") or "")}
            samples.add(name, "counter", _value(interface[key]), place)
    if tree is not None and interface and (first := next(iter(linux.get("containers") or ()), None)):
        _add_all(
            samples, labels, counters.packets(tree, f"{group}/{first['attributes']['id']}", interface.get("name", ""))
        )
    specs = {container["name"]: container for container in every_container(pod)}
    for stats in linux.get("containers") or ():
        name, key = stats["attributes"]["metadata"]["name"], stats["attributes"]["id"]
        spec = specs.get(name) or {"name": name}
        path = f"{group}/{key}"
        labels = {"container": name, "id": path, "image": spec.get("image") or "", "name": key, **own}
        _add_usage(samples, labels, stats)
        _add_throttling(samples, labels, read_throttling(tree, path))
        if tree is not None:
            _add_all(samples, labels, (*counters.memory(tree, path), *counters.block_io(tree, path)))
        for metric, value in _limits(pod, spec, memory):
            samples.add(metric, "gauge", value, labels)
        layer = stats.get("writableLayer") or {}
        samples.add("container_fs_usage_bytes", "gauge", _value(layer.get("usedBytes")), {**labels, "device": ""})


def _add_all(samples: Samples, labels: Mapping[str, str], readings: Iterable[counters.Reading]) -> None:
    for metric, value, more in readings:
        samples.add(metric, "counter" if metric.endswith("_total") else "gauge", value, {**labels, **more})


def _add_usage(samples: Samples, labels: Mapping[str, str], stats: JSONMapping) -> None:
    if cpu := stats.get("cpu"):
        seconds = _value(cpu.get("usageCoreNanoSeconds")) / NANO
        samples.add("container_cpu_usage_seconds_total", "counter", seconds, {**labels, "cpu": "total"})
    if memory := stats.get("memory"):
        samples.add("container_memory_working_set_bytes", "gauge", _value(memory.get("workingSetBytes")), labels)
        samples.add("container_memory_usage_bytes", "gauge", _value(memory.get("usageBytes")), labels)
        if "rssBytes" in memory:
            samples.add("container_memory_rss", "gauge", _value(memory["rssBytes"]), labels)
        for key, kind in (("pageFaults", "pgfault"), ("majorPageFaults", "pgmajfault")):
            if key in memory:
                place = {**labels, "failure_type": kind, "scope": "hierarchy"}
                samples.add("container_memory_failures_total", "counter", _value(memory[key]), place)


def _add_throttling(samples: Samples, labels: Mapping[str, str], found: Throttling | None) -> None:
    if found is not None:
        samples.add("container_cpu_cfs_periods_total", "counter", found.periods, labels)
        samples.add("container_cpu_cfs_throttled_periods_total", "counter", found.throttled, labels)
        samples.add("container_cpu_cfs_throttled_seconds_total", "counter", found.seconds, labels)


def _limits(pod: JSONMapping, container: JSONMapping, memory: int) -> Iterator[tuple[str, float]]:
    resources = linux_resources(pod, container, memory)
    yield "container_spec_cpu_shares", resources["cpuShares"]
    yield "container_spec_memory_limit_bytes", resources.get("memoryLimitInBytes") or 0
    if "cpuQuota" in resources:
        yield "container_spec_cpu_quota", resources["cpuQuota"]
        yield "container_spec_cpu_period", resources["cpuPeriod"]


def _value(wrapped: Any) -> int:
    return int((wrapped or {}).get("value") or 0)
