"""Eviction of pods that exceed their ephemeral storage limits: emptyDirs, writable layers and logs.

Upstream counterpart: kubelet's ``localStorageEviction``.
"""

import asyncio
import logging
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from sextant._shared.foundation.files.trees import tree_usage
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.podresources import pod_resources
from sextant._systems.kubernetes.node.cri import CONTAINER_NAME, POD_UID, CRIClient
from sextant._systems.kubernetes.node.pod.actions import FINAL_PHASES
from sextant._systems.kubernetes.node.pod.spec import app_containers, log_directory, sidecars
from sextant._systems.kubernetes.node.volumes.layout import EMPTY_DIR
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager

STORAGE = "ephemeral-storage"
CRITICAL_PRIORITY = 2_000_000_000
MAX_SKIPPED_CHECKS = 5
"""Other files may shrink while a layer grows, so layers are also measured when free space seems unchanged."""
DRIFT_OF_LIMIT = 0.01

logger = logging.getLogger("sextant.node.housekeeping")


class _Layers(NamedTuple):
    """A measurement of the writable layers."""

    pods: list[dict[str, Any]]
    sizes: dict[str, dict[str, int]]
    free_bytes: dict[str, int]
    """By the mount point of each file system with layers; empty if one is out of reach."""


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
        self._measured = _Layers([], {}, {})
        self._skipped = 0

    async def check(self) -> None:
        """Measure the pods that have a storage limit, and evict those that exceed it."""
        limited = [pod for pod in self._pods() if _is_limited(pod)]
        if limited:
            layers = await self._layers(limited) if any(map(_total_limit, limited)) else {}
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

    async def _layers(self, pods: list[dict[str, Any]]) -> dict[str, dict[str, int]]:
        """Return the size in bytes of each container's writable layer, by pod UID and container name.

        The runtime is not asked while ``pods`` are the same and free space has changed little beside their limits.
        """
        self._skipped += 1
        if self._skipped <= MAX_SKIPPED_CHECKS and pods == self._measured.pods and not _has_drifted(self._measured):
            return self._measured.sizes
        found: dict[str, dict[str, int]] = {}
        mountpoints = set()
        for entry in await self._cri.container_stats():
            labels = (entry.get("attributes") or {}).get("labels") or {}
            layer = entry.get("writableLayer") or {}
            mountpoints.add((layer.get("fsId") or {}).get("mountpoint") or "")
            used = (layer.get("usedBytes") or {}).get("value") or 0
            found.setdefault(labels.get(POD_UID) or "", {})[labels.get(CONTAINER_NAME) or ""] = int(used)
        self._measured, self._skipped = _Layers(pods, found, _free_bytes(mountpoints)), 0
        return found


def _free_bytes(mountpoints: Iterable[str]) -> dict[str, int]:
    try:
        return {path: shutil.disk_usage(path).free for path in mountpoints}
    except OSError:  # the runtime has a mount namespace of its own
        return {}


def _has_drifted(layers: _Layers) -> bool:
    limits = {limit for pod in layers.pods for limit in _storage_limits(pod).values()}
    tolerance = DRIFT_OF_LIMIT * min((Quantity.parse(limit).value() for limit in limits), default=0)
    free = _free_bytes(layers.free_bytes)
    return not free or any(abs(free[path] - before) >= tolerance for path, before in layers.free_bytes.items())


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
