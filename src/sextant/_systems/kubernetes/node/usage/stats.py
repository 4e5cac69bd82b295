"""Resource usage of the node and its pods, for ``/stats/summary`` and ``/metrics/resource``.

Pure but for reading ``/proc``. Upstream counterparts: kubelet's ``stats`` and ``metrics/collectors/resource_metrics``.
"""

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from sextant._shared.foundation.exposition import label_text
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.linux.cadvisor import parse_links
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._systems.kubernetes.node.cri import CONTAINER_NAME, POD_NAME, POD_NAMESPACE, POD_UID

CPU_KEYS = ("usageNanoCores", "usageCoreNanoSeconds")
MEMORY_KEYS = ("availableBytes", "usageBytes", "workingSetBytes", "rssBytes", "pageFaults", "majorPageFaults")
NANO = 1e9
_LINK_COLUMNS = {"rxBytes": 0, "rxErrors": 2, "txBytes": 8, "txErrors": 10}
_DEFAULT_LINK = "eth0"
_CONTAINER_LINKS = ("veth", "docker", "nerdctl")


@dataclass(frozen=True, slots=True)
class NodeUsage:
    """Node-level resource usage."""

    cpu_ns: int
    memory_total: int
    memory_available: int
    boot_time: float
    disk: tuple[int, int, int]
    inodes: tuple[int, int] = (0, 0)
    """The total and the free inodes of the disk."""
    memory_rss: int = 0
    page_faults: tuple[int, int] = (0, 0)
    """All page faults, and the major ones."""
    tasks: tuple[int, int] = (0, 0)
    """The highest process id, and the number of threads."""
    links: dict[str, list[int]] = field(default_factory=dict)
    """The counters of ``/proc/net/dev`` by interface, without loopback and the links to containers."""


def read_node_usage(place: Path, proc: Path = Path("/proc")) -> NodeUsage:
    """Read the node's current usage; ``place`` is a path on the file system to measure."""
    ticks = os.sysconf("SC_CLK_TCK")
    stat = {line.split()[0]: line.split()[1:] for line in (proc / "stat").read_text().splitlines() if line}
    user, nice, system, _, _, irq, soft = (int(word) for word in stat["cpu"][:7])
    memory = {line.split(":")[0]: int(line.split()[1]) * 1024 for line in (proc / "meminfo").read_text().splitlines()}
    events = dict(line.split() for line in (proc / "vmstat").read_text().splitlines())
    threads = (proc / "loadavg").read_text().split()[3].partition("/")[2]
    links = parse_links((proc / "net/dev").read_text())
    disk = os.statvfs(place)
    total, free, available = (blocks * disk.f_frsize for blocks in (disk.f_blocks, disk.f_bfree, disk.f_bavail))
    return NodeUsage(
        cpu_ns=(user + nice + system + irq + soft) * 1_000_000_000 // ticks,
        memory_total=memory["MemTotal"],
        memory_available=memory["MemAvailable"],
        boot_time=float(stat["btime"][0]),
        disk=(total, total - free, available),
        inodes=(disk.f_files, disk.f_ffree),
        memory_rss=memory["AnonPages"],
        page_faults=(int(events.get("pgfault", 0)), int(events.get("pgmajfault", 0))),
        tasks=(int((proc / "sys/kernel/pid_max").read_text()), int(threads)),
        links={name: row for name, row in links.items() if not name.startswith(_CONTAINER_LINKS)},
    )


def summary(
    name: str, usage: NodeUsage, cpu_rate: int, pods: Iterable[JSONObject], stats: Iterable[JSONObject], now: float
) -> JSONObject:
    """Build the ``/stats/summary`` document for the node ``name``.

    ``cpu_rate`` is the node's CPU usage in nanocores. ``pods`` are API objects, and ``stats`` the runtime's
    PodSandboxStats.
    """
    by_uid = {(pod["metadata"]["uid"]): pod for pod in pods}
    total, used, free = usage.disk
    disk = {"time": rfc3339(now), "capacityBytes": total, "usedBytes": used, "availableBytes": free}
    inodes, inodes_free = usage.inodes
    disk |= {"inodes": inodes, "inodesFree": inodes_free, "inodesUsed": inodes - inodes_free}
    node = {
        "nodeName": name,
        "startTime": rfc3339(usage.boot_time),
        "cpu": {"time": rfc3339(now), "usageNanoCores": cpu_rate, "usageCoreNanoSeconds": usage.cpu_ns},
        "memory": {
            "time": rfc3339(now),
            "availableBytes": usage.memory_available,
            "usageBytes": usage.memory_total - usage.memory_available,
            "workingSetBytes": usage.memory_total - usage.memory_available,
            "rssBytes": usage.memory_rss,
            "pageFaults": usage.page_faults[0],
            "majorPageFaults": usage.page_faults[1],
        },
        "network": _node_network(usage.links, now),
        "fs": disk,
        "runtime": {"imageFs": disk, "containerFs": disk},
        "rlimit": {"time": rfc3339(now), "maxpid": usage.tasks[0], "curproc": usage.tasks[1]},
    }
    described = [_pod(stat, by_uid) for stat in stats]
    return {"node": node, "pods": [pod for pod in described if pod is not None]}


def _node_network(links: Mapping[str, list[int]], now: float) -> JSONObject:
    """Return the node's NetworkStats. As in the kubelet, the default interface is the one named eth0, if any."""
    interfaces = {
        name: {"name": name, **{key: row[column] for key, column in _LINK_COLUMNS.items()}}
        for name, row in links.items()
    }
    return {"time": rfc3339(now), **interfaces.get(_DEFAULT_LINK, {"name": ""}), "interfaces": [*interfaces.values()]}


def _pod(stats: JSONObject, pods: Mapping[str, JSONObject]) -> JSONObject | None:
    labels = (stats.get("attributes") or {}).get("labels") or {}
    pod = pods.get(labels.get(POD_UID) or "")
    if pod is None:
        return None
    linux = stats.get("linux") or {}
    described: JSONObject = {
        "podRef": {"name": labels[POD_NAME], "namespace": labels[POD_NAMESPACE], "uid": labels[POD_UID]},
        "startTime": (pod.get("status") or {}).get("startTime"),
        "containers": [_container(container, pod) for container in linux.get("containers") or ()],
        **_usage(linux),
    }
    if "network" in linux:
        described["network"] = _network(linux["network"])
    if processes := ((linux.get("process") or {}).get("processCount") or {}).get("value"):
        described["process_stats"] = {"process_count": int(processes)}
    return described


def _container(stats: JSONObject, pod: JSONObject) -> JSONObject:
    name = stats["attributes"]["labels"].get(CONTAINER_NAME) or stats["attributes"]["metadata"]["name"]
    layer = stats.get("writableLayer") or {}
    rootfs = {
        "time": _time(layer.get("timestamp")),
        "usedBytes": _value(layer.get("usedBytes")),
        "inodesUsed": _value(layer.get("inodesUsed")),
    }
    return {"name": name, "startTime": start_time(pod, name), **_usage(stats), "rootfs": rootfs}


def start_time(pod: JSONMapping, name: str) -> str | None:
    """Return when a pod's container was started, or None if it is not running."""
    status = pod.get("status") or {}
    for entry in (*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ())):
        if entry["name"] == name:
            found: str | None = ((entry.get("state") or {}).get("running") or {}).get("startedAt")
            return found
    return None


def _usage(stats: JSONObject) -> JSONObject:
    described: JSONObject = {}
    for kind, keys in (("cpu", CPU_KEYS), ("memory", MEMORY_KEYS)):
        if kind in stats:
            values = {key: _value(stats[kind][key]) for key in keys if key in stats[kind]}
            described[kind] = {"time": _time(stats[kind].get("timestamp")), **values}
    return described


def _network(stats: JSONObject) -> JSONObject:
    first = stats.get("defaultInterface") or {}
    values = {key: _value(first[key]) for key in ("rxBytes", "rxErrors", "txBytes", "txErrors") if key in first}
    interface = {"name": first.get("name", ""), **values}
    return {"time": _time(stats.get("timestamp")), **interface, "interfaces": [interface]}


def _value(wrapped: Any) -> int:
    return int((wrapped or {}).get("value") or 0)


def _time(nanoseconds: Any) -> str:
    return rfc3339(int(nanoseconds or 0) / NANO)


# ----------------------------------------------------------------------------------------------------------- as metrics
def resource_metrics(document: JSONObject, starts: Mapping[tuple[str, str, str], float]) -> str:
    """Render ``/metrics/resource`` from a ``/stats/summary`` document.

    ``starts`` holds container start times in Unix seconds, by namespace, pod and container.
    """
    lines = Samples()
    node = document["node"]
    lines.add("node_cpu_usage_seconds_total", "counter", node["cpu"]["usageCoreNanoSeconds"] / NANO)
    lines.add("node_memory_working_set_bytes", "gauge", node["memory"]["workingSetBytes"])
    for pod in document["pods"]:
        labels = {"namespace": pod["podRef"]["namespace"], "pod": pod["podRef"]["name"]}
        if "cpu" in pod:
            lines.add("pod_cpu_usage_seconds_total", "counter", pod["cpu"]["usageCoreNanoSeconds"] / NANO, labels)
            lines.add("pod_memory_working_set_bytes", "gauge", pod["memory"]["workingSetBytes"], labels)
        for container in pod["containers"]:
            own = {"container": container["name"], **labels}
            key = (labels["namespace"], labels["pod"], container["name"])
            if "cpu" in container:
                seconds = container["cpu"]["usageCoreNanoSeconds"] / NANO
                lines.add("container_cpu_usage_seconds_total", "counter", seconds, own)
                lines.add("container_memory_working_set_bytes", "gauge", container["memory"]["workingSetBytes"], own)
            if key in starts:
                lines.add("container_start_time_seconds", "gauge", starts[key], own)
    lines.add("resource_scrape_error", "gauge", 0)
    return lines.text()


class Samples:
    """Collects Prometheus samples, grouped by metric family as the text exposition format requires."""

    def __init__(self) -> None:
        self._kinds: dict[str, str] = {}
        self._samples: dict[str, list[str]] = {}

    def add(self, name: str, kind: str, value: float, labels: Mapping[str, str] | None = None) -> None:
        self.add_line(name, kind, f"{name}{label_text((labels or {}).items())} {value!r}")

    def add_line(self, name: str, kind: str, line: str) -> None:
        self._kinds[name] = kind
        self._samples.setdefault(name, []).append(line)

    def text(self) -> str:
        parts = [f"# TYPE {name} {kind}\n" + "\n".join(self._samples[name]) for name, kind in self._kinds.items()]
        return "\n".join(parts) + "\n"
