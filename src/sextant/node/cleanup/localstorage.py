"""Eviction of pods that exceed their ephemeral storage limits: emptyDirs, writable layers and logs.

Upstream counterpart: kubelet's ``localStorageEviction``.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from sextant.api.podresources import pod_resources
from sextant.apimachinery.quantity import Quantity
from sextant.foundation.jsonio import JSONMapping
from sextant.foundation.trees import tree_usage
from sextant.node.cri import CONTAINER_NAME, POD_UID, CRIClient
from sextant.node.pod.actions import FINAL_PHASES
from sextant.node.pod.spec import app_containers, log_directory, sidecars
from sextant.node.volumes.layout import EMPTY_DIR
from sextant.node.volumes.manager import VolumeManager

STORAGE = "ephemeral-storage"
CRITICAL_PRIORITY = 2_000_000_000

logger = logging.getLogger("sextant.node.housekeeping")


class LocalStorageWatch:
    """Enforces ephemeral storage limits. ``evict`` takes a pod UID and a reason; ``pods`` lists the node's pods."""

    def __init__(
        self,
        cri: CRIClient,
        volumes: VolumeManager,
        log_root: Path,
        pods: Callable[[], list[dict[str, Any]]],
        evict: Callable[[str, str], None],
    ) -> None:
        self._cri = cri
        self._volumes = volumes
        self._log_root = log_root
        self._pods = pods
        self._evict = evict

    async def check(self) -> None:
        """Measure the pods that have a storage limit, and evict those that exceed it."""
        limited = [pod for pod in self._pods() if _is_limited(pod)]
        if limited:
            layers = await self._layers() if any(map(_total_limit, limited)) else {}
            reasons = await asyncio.to_thread(lambda: [self._excess(pod, layers) for pod in limited])
            for pod, reason in zip(limited, reasons, strict=True):
                if reason:
                    self._evict(pod["metadata"]["uid"], reason)

    def _excess(self, pod: JSONMapping, layers: Mapping[str, Mapping[str, int]]) -> str:
        uid = pod["metadata"]["uid"]
        volumes, logs = self._volumes.layout(uid).plugin_directory(EMPTY_DIR), log_directory(pod, self._log_root)
        try:
            return excess(pod, volumes, logs, layers.get(uid, {}))
        except OSError as error:
            logger.warning("the storage of pod %s was not measured: %s", pod["metadata"]["name"], error)
            return ""

    async def _layers(self) -> dict[str, dict[str, int]]:
        """Return the size in bytes of each container's writable layer, by pod UID and container name."""
        found: dict[str, dict[str, int]] = {}
        for entry in await self._cri.container_stats():
            labels = (entry.get("attributes") or {}).get("labels") or {}
            used = ((entry.get("writableLayer") or {}).get("usedBytes") or {}).get("value") or 0
            found.setdefault(labels.get(POD_UID) or "", {})[labels.get(CONTAINER_NAME) or ""] = int(used)
        return found


def _is_limited(pod: JSONMapping) -> bool:
    is_over = (pod.get("status") or {}).get("phase") in FINAL_PHASES or "deletionTimestamp" in pod["metadata"]
    return not is_over and bool(_sized_volumes(pod) or _total_limit(pod))


def _total_limit(pod: JSONMapping) -> Quantity | None:
    """Return the pod's ephemeral-storage limit, the sum of its containers' limits; None if there is none.

    Unlike for memory, a container without a limit does not make the pod unlimited.
    """
    total = pod_resources(pod["spec"], "limits").get(STORAGE)
    return None if total is None or total.is_zero else total


def _on_disk(pod: JSONMapping) -> dict[str, JSONMapping]:
    """Return the pod's disk-backed emptyDirs by volume name. The kernel itself limits memory-backed ones."""
    sources = {
        volume["name"]: volume["emptyDir"] or {} for volume in pod["spec"].get("volumes") or () if "emptyDir" in volume
    }
    return {name: one for name, one in sources.items() if one.get("medium") != "Memory"}


def _sized_volumes(pod: JSONMapping) -> dict[str, str]:
    return {name: one["sizeLimit"] for name, one in _on_disk(pod).items() if one.get("sizeLimit")}


def _storage_limits(pod: JSONMapping) -> dict[str, str]:
    containers = (*app_containers(pod), *sidecars(pod))
    limits = {
        container["name"]: ((container.get("resources") or {}).get("limits") or {}).get(STORAGE)
        for container in containers
    }
    return {name: limit for name, limit in limits.items() if limit}


def excess(pod: JSONMapping, volumes: Path, logs: Path, layers: Mapping[str, int]) -> str:
    """Check a pod's ephemeral storage usage against its limits; return the eviction message, or "" if it fits.

    ``volumes`` and ``logs`` are the pod's emptyDir and log directories. ``layers`` holds the bytes in each container's
    writable layer, by container name. Critical pods always fit.
    """
    if (pod["spec"].get("priority") or 0) >= CRITICAL_PRIORITY:
        return ""
    for name, limit in _sized_volumes(pod).items():
        allowed = Quantity.parse(limit).value()
        if 0 < allowed < disk_usage(volumes / name):
            return f'Usage of EmptyDir volume "{name}" exceeds the limit "{limit}". '
    own = {name: used + disk_usage(logs / name) for name, used in layers.items()}
    if total := _total_limit(pod):
        in_volumes = sum(disk_usage(volumes / name) for name in _on_disk(pod))
        if sum(own.values()) + in_volumes > total.value():
            return f"Pod ephemeral local storage usage exceeds the total limit of containers {total}. "
    for name, limit in _storage_limits(pod).items():
        if 0 < Quantity.parse(limit).value() < own.get(name, 0):
            return f'Container {name} exceeded its local ephemeral storage limit "{limit}". '
    return ""


def disk_usage(place: Path) -> int:
    """Return a directory tree's disk usage in bytes, excluding nested mounts."""
    return tree_usage(place)[0]
