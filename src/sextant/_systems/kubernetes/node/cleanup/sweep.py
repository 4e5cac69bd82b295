"""Periodic node housekeeping: orphaned pods, CPU shares of the QoS classes, log rotation and image garbage collection.

Upstream counterparts: kubelet's ``HandlePodCleanups``, container log manager and image GC manager.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from pathlib import Path

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._systems.kubernetes.node.cleanup.imagegc import ImageGCManager
from sextant._systems.kubernetes.node.cleanup.localstorage import LocalStorageWatch
from sextant._systems.kubernetes.node.cri import POD_NAME, POD_NAMESPACE, POD_UID, CRIClient, CRIError
from sextant._systems.kubernetes.node.lifecycle.cgroup import remove_groups
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.logs.good_runs import GoodRuns
from sextant._systems.kubernetes.node.logs.links import existing_links, sync_links
from sextant._systems.kubernetes.node.logs.rotation import LogRotator
from sextant._systems.kubernetes.node.pod.actions import FINAL_PHASES
from sextant._systems.kubernetes.node.pod.criconfig import PODS_CGROUP
from sextant._systems.kubernetes.node.pod.spec import log_directory
from sextant._systems.kubernetes.node.volumes.manager import VolumeManager, unmount_below
from sextant._systems.kubernetes.node.volumes.mounter import remove_self_mount

PERIOD_SECONDS = 10.0
ROUNDS_PER_CLEANUP = 6

logger = logging.getLogger("sextant.node.housekeeping")


async def orphan_pods(cri: CRIClient, volumes: VolumeManager, known: Collection[str]) -> list[JSONObject]:
    """Return minimal Pod objects for the orphans in the runtime or on disk: pods whose UID is not in ``known``."""
    found: dict[str, JSONObject] = {}
    for sandbox in await cri.sandboxes():
        labels = sandbox.get("labels") or {}
        uid = labels.get(POD_UID) or ""
        if uid and uid not in known:
            found[uid] = _skeleton(uid, labels.get(POD_NAMESPACE) or "", labels.get(POD_NAME) or "")
    for uid in await asyncio.to_thread(volumes.known_uids):
        if uid not in known and uid not in found:
            found[uid] = _skeleton(uid, "", "")
    return list(found.values())


def _skeleton(uid: str, namespace: str, name: str) -> JSONObject:
    metadata = {"uid": uid, "namespace": namespace, "name": name or uid, "deletionGracePeriodSeconds": 0}
    return {"metadata": metadata, "spec": {"containers": []}}


def release_pods(root: Path, cgroups: CgroupTree, pods_cgroup: str = PODS_CGROUP) -> None:
    """Remove the mounts and cgroups of all pods, after their containers have stopped.

    The pod directories below ``root`` are kept, for pods that still exist at the next start. ``pods_cgroup`` is the
    parent cgroup of all pods.
    """
    unmount_below(root)
    unmount_below(root.with_name("plugins"))  # what CSI drivers have staged
    remove_self_mount(root.parent)
    if cgroups.version:
        remove_groups(cgroups, VolumeManager(root).known_uids(), pods_cgroup)


class Sweeper:
    """The housekeeping loop. ``pods`` lists the node's pods, and ``known`` the UIDs that the agent still manages."""

    def __init__(
        self,
        services: PodServices,
        pods: Callable[[], list[JSONObject]],
        known: Callable[[], Collection[str]],
        cri: CRIClient,
        clock: Clock,
        storage: LocalStorageWatch | None = None,
        *,
        good_runs: GoodRuns | None = None,
    ) -> None:
        self._services = services
        self._pods = pods
        self._known = known
        self._cri = cri
        self._clock = clock
        self._storage = storage
        self._rotator = LogRotator(
            clock, services.kubelet.container_log_max_bytes, services.kubelet.container_log_max_files
        )
        self.images = ImageGCManager(cri, clock, pods)
        self._good_runs = good_runs or GoodRuns()

    async def run(self, adopt_orphans: Callable[[], Awaitable[None]]) -> None:
        turn = 0
        seen: list[JSONObject] | None = None
        containers: list[JSONObject] = []
        async for attempt in every(
            PERIOD_SECONDS, "housekeeping", self._clock, logger, complaint="housekeeping was cut short"
        ):
            with attempt:
                turn += 1
                pods = self._pods()  # their statuses change with their containers
                if is_stale := pods != seen or turn % ROUNDS_PER_CLEANUP == 0:
                    active = [pod for pod in pods if (pod.get("status") or {}).get("phase") not in FINAL_PHASES]
                    await asyncio.to_thread(self._services.cgroups.weigh_classes, active)
                    containers = await self._cri.containers()
                await self.rotate_logs(containers)
                if self._storage is not None:
                    await self._storage.check()
                if is_stale:
                    await self.link_logs()
                seen = pods
                if not self._services.is_simulated:
                    await self._good_runs.observe(pods, self._services.log_root)
                if turn % ROUNDS_PER_CLEANUP == 0:
                    await adopt_orphans()
                    await asyncio.to_thread(remove_strange_logs, self._services.log_root, set(self._known()))
                    await self.images.collect()

    async def link_logs(self) -> None:
        """Make /var/log/containers show the logs of the runtime's containers, and no others."""
        root = self._services.log_root
        try:
            links = await asyncio.to_thread(existing_links, root)
            await asyncio.to_thread(sync_links, root, links, await self._cri.containers())
        except OSError as error:  # as on a full disk, when the rest of the housekeeping is needed most
            logger.warning("the links to containers' logs were not updated: %s", error)

    async def rotate_logs(self, containers: list[JSONObject] | None = None) -> None:
        """Rotate the logs of all running containers that have grown too long. ``containers`` spares listing them."""
        ids: dict[Path, str] = {}
        pods = {pod["metadata"]["uid"]: pod for pod in self._pods()}
        for item in await self._cri.containers() if containers is None else containers:
            labels = item.get("labels") or {}
            pod = pods.get(labels.get(POD_UID) or "")
            if pod is None or item.get("state") != "CONTAINER_RUNNING":
                continue
            metadata = item["metadata"]
            path = (
                log_directory(pod, self._services.log_root) / metadata["name"] / f"{metadata.get('attempt') or 0}.log"
            )
            ids[path] = item["id"]
        for path in await asyncio.to_thread(list, filter(self._rotator.is_due, ids)):
            try:
                await self._rotator.rotate(path, partial(self._cri.reopen_log, ids[path]))
            except (CRIError, OSError) as error:  # as on a full disk, when the rest of the housekeeping is needed most
                logger.warning("%s was not rotated: %s", path, error)


def remove_strange_logs(root: Path, known: Collection[str]) -> None:
    """Delete orphaned pod log directories (``namespace_name_uid``): those whose UID is not in ``known``."""
    if not root.is_dir():
        return
    for directory in root.iterdir():
        parts = directory.name.split("_")
        if len(parts) == 3 and parts[2] not in known and not directory.is_symlink():
            remove_tree(directory, ignore_errors=True)
