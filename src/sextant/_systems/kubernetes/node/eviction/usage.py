"""Each pod's usage of a starved resource. It is measured only under pressure, because that walks directories."""

import asyncio
from collections.abc import Iterable
from typing import Any

from sextant._shared.foundation.files.trees import tree_usage
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.cri import CONTAINER_NAME, POD_UID, RUNTIME, CRIClient, CRIError
from sextant._systems.kubernetes.node.eviction.ranking import PodUsage
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.pod.spec import log_directory
from sextant._systems.kubernetes.node.thresholds import INODES, MEMORY, PIDS


async def pod_usage(
    services: PodServices, pods: Iterable[JSONObject], resource: str, *, layers: bool = True, files: bool = True
) -> dict[str, PodUsage]:
    """Return each pod's usage of ``resource``, by pod UID.

    For disk resources, the flag ``layers`` counts the containers' writable layers, and the flag ``files`` counts logs
    and local volumes.
    """
    if resource in (MEMORY, PIDS):
        return await _cgroup_usage(services.cri, resource)
    found = await _layer_usage(services.cri, resource) if layers else {}
    for pod in pods if files else ():
        uid = pod["metadata"]["uid"]
        for directory in (*services.volumes.layout(uid).ephemeral_directories(), log_directory(pod, services.log_root)):
            size, inodes = await asyncio.to_thread(tree_usage, directory)
            if inodes:
                found.setdefault(uid, PodUsage()).total += inodes if resource == INODES else size
    return found


async def _cgroup_usage(cri: CRIClient, resource: str) -> dict[str, PodUsage]:
    """Return each pod's memory or process usage, from its cgroup statistics.

    The pod cgroup also counts the pages of memory-backed volumes, which outlive the containers.
    """
    path = ("memory", "workingSetBytes") if resource == MEMORY else ("process", "processCount")
    found: dict[str, PodUsage] = {}
    for stats in await cri.pod_stats():
        linux = stats.get("linux") or {}
        usage = found.setdefault(_label(stats, POD_UID), PodUsage())
        usage.containers |= {
            _label(part, CONTAINER_NAME): _value(part, *path) for part in linux.get("containers") or ()
        }
        usage.total = max(usage.total, _value(linux, *path), sum(usage.containers.values()))
    return found


async def _layer_usage(cri: CRIClient, resource: str) -> dict[str, PodUsage]:
    """Return each pod's disk usage in its containers' writable layers.

    Exited containers count too, since one that fills the disk usually crashes.
    """
    found: dict[str, PodUsage] = {}
    for container in await cri.containers():
        try:
            stats = (await cri.call(RUNTIME, "ContainerStats", {"containerId": container["id"]})).get("stats") or {}
        except CRIError as error:
            if error.code != "NOT_FOUND":
                raise
            continue
        used = _value(stats, "writableLayer", "inodesUsed" if resource == INODES else "usedBytes")
        labels = container.get("labels") or {}
        usage, name = found.setdefault(labels.get(POD_UID, ""), PodUsage()), labels.get(CONTAINER_NAME, "")
        usage.total += used
        if not stats.get("writableLayer"):
            usage.is_complete = False
        usage.containers[name] = usage.containers.get(name, 0) + used
    return found


def _label(stats: JSONObject, name: str) -> str:
    return str(((stats.get("attributes") or {}).get("labels") or {}).get(name, ""))


def _value(stats: Any, section: str, name: str) -> int:
    return int(((stats.get(section) or {}).get(name) or {}).get("value") or 0)
