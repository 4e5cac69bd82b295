"""The eviction manager: monitors eviction signals, reclaims node-level resources, then evicts one pod at a time.

It needs neither the API server nor free disk space, since resource pressure may make both unavailable.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection
from pathlib import Path

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.kubernetes.node.cleanup.imagegc import ImageGCManager
from sextant._systems.kubernetes.node.cri import CRIError
from sextant._systems.kubernetes.node.eviction.ranking import PodUsage, eviction_message, rank
from sextant._systems.kubernetes.node.eviction.shared_disk import Survey, culprits, is_nearly_full, kept_sizes
from sextant._systems.kubernetes.node.eviction.usage import pod_usage
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.lifecycle.worker import EVICTION_GRACE_SECONDS, PodWorker
from sextant._systems.kubernetes.node.machine.capacity import NodeCapacity
from sextant._systems.kubernetes.node.pod.spec import grace_seconds
from sextant._systems.kubernetes.node.thresholds import (
    MEMORY,
    PIDS,
    Observation,
    PressureTracker,
    Threshold,
    with_allocatable,
)

MONITOR_SECONDS = 2.0
"""The eviction monitoring interval. The kubelet's is 10 s; here a check reads only a few small files."""
CLEANUP_SECONDS = 30.0
ENFORCE_SECONDS = 60.0

logger = logging.getLogger("sextant.node.eviction")


class EvictionManager:
    """The eviction manager. ``workers`` lists the node's pods; ``on_change`` is called when ``conditions`` changes."""

    def __init__(
        self,
        services: PodServices,
        capacity: NodeCapacity,
        images: ImageGCManager,
        workers: Callable[[], Collection[PodWorker]],
        on_change: Callable[[], None],
    ) -> None:
        config = services.kubelet
        thresholds = with_allocatable(config.thresholds) if config.enforces_allocatable else config.thresholds
        self._tracker = PressureTracker(thresholds, config.pressure_transition_seconds)
        self._services = services
        self._capacity = capacity
        self._images = images
        self._workers = workers
        self._on_change = on_change
        self._image_dir: Path | None = None
        self._has_image_disk = False
        self._surveys: dict[Threshold, Survey] = {}
        self._kept_sizes: dict[Threshold, dict[str, int]] = {}

    @property
    def conditions(self) -> frozenset[str]:
        """The node pressure conditions, such as MemoryPressure, that are currently true."""
        return self._tracker.conditions

    async def run(self) -> None:
        # There is a pause after an eviction too: the kernel frees memory and disk blocks with a delay.
        async for attempt in every(
            MONITOR_SECONDS,
            "eviction",
            self._services.clock,
            logger,
            first_after=0,
            complaint="eviction thresholds were not acted on",
        ):
            with attempt:
                await self.synchronize()

    async def enforce_allocatable(self) -> None:
        """Enforce Node Allocatable on the cgroup of all pods, retrying until the kernel accepts the limits."""
        while True:
            try:
                await asyncio.to_thread(self._capacity.enforce)
            except OSError as error:
                text = f'Failed to update Node Allocatable Limits "{self._services.kubelet.pods_cgroup}": {error}'
                logger.warning("%s", text)
                self._warn("FailedNodeAllocatableEnforcement", text)
                if isinstance(error, FileNotFoundError):  # the kernel lacks the controller
                    return
                await self._services.clock.sleep(ENFORCE_SECONDS)
            else:
                return

    async def observe(self) -> tuple[list[Threshold], dict[str, Observation]]:
        """Read the eviction signals and update ``conditions``; return the thresholds to act on and the readings."""
        observations = await asyncio.to_thread(self._capacity.observe, self._image_dir)
        before = self.conditions
        waived = [
            threshold
            for threshold in self._low_shared_disks(observations)
            if self._spares_pods(threshold) and not is_nearly_full(threshold, observations[threshold.signal])
        ]
        due = self._tracker.update(observations, self._services.clock.monotonic(), waived)
        if self.conditions != before:
            logger.warning("node pressure: %s", ", ".join(sorted(self.conditions)) or "none any more")
            self._on_change()
        return due, observations

    async def synchronize(self) -> None:
        """Run one eviction pass for the most urgent threshold that is met: reclaim resources, or evict a pod."""
        if self._image_dir is None:
            await self._find_images()
        due, observations = await self.observe()
        if not any(threshold.resource == MEMORY for threshold in due):  # memory cannot wait for a walk of the disk
            try:
                await self._survey(observations)
            except (CRIError, OSError) as error:  # reclaiming, and the other thresholds, do not depend on it
                logger.warning("the pods' disk usage was not measured: %s", one_sentence(error))
        if self._surveys:
            due, _ = await self.observe()
        if not due:
            return
        threshold = min(due, key=self._spares_pods)  # the first for which a pod may go, if there is one
        self._warn("EvictionThresholdMet", f"Attempting to reclaim {threshold.resource}")
        await self._reclaim(threshold)
        due, observations = await self.observe()
        if threshold in due and not self._spares_pods(threshold):
            await self._evict_one(threshold, observations[threshold.signal])

    def _low_shared_disks(self, observations: dict[str, Observation]) -> list[Threshold]:
        shared = (threshold for threshold in self._tracker.thresholds if threshold.shares_disk)
        return [threshold for threshold in shared if threshold.is_met(observations, with_reclaim=True)]

    def _spares_pods(self, threshold: Threshold) -> bool:
        survey = self._surveys.get(threshold)
        return threshold.shares_disk and not (survey and survey.has_culprit)

    async def _survey(self, observations: dict[str, Observation]) -> None:
        """Find out, for each shared disk that is low, whether a pod fills it."""
        low = self._low_shared_disks(observations)
        self._surveys = {threshold: survey for threshold, survey in self._surveys.items() if threshold in low}
        self._kept_sizes = {threshold: sizes for threshold, sizes in self._kept_sizes.items() if threshold in low}
        now = self._services.clock.monotonic()
        for threshold in low:
            seen = observations[threshold.signal]
            last = self._surveys.get(threshold)
            if last and not last.is_outdated(seen, now):
                continue
            candidates = await self._candidates(threshold, seen)
            self._surveys[threshold] = Survey(now, seen.available, has_culprit=bool(candidates))
            if not candidates and not last:
                text = f"{threshold.signal} is low, but no pod is evicted, since that would free too little"
                logger.warning("%s", text)
                self._warn("DiskLow", text)

    async def _find_images(self) -> None:
        mountpoint = ((await self._services.cri.image_file_system()).get("fsId") or {}).get("mountpoint")
        node_dir = self._capacity.data_dir
        self._image_dir = (
            Path(mountpoint) if mountpoint and await asyncio.to_thread(Path(mountpoint).is_dir) else node_dir
        )
        self._has_image_disk = self._image_dir.stat().st_dev != node_dir.stat().st_dev

    async def _reclaim(self, threshold: Threshold) -> None:
        """Reclaim node-level resources: first from finished pods and dead containers, then unused images."""
        if threshold.resource == PIDS:
            return
        for worker in list(self._workers()):
            try:
                await worker.reclaim(only_memory=threshold.resource == MEMORY)
            except (CRIError, OSError) as error:
                logger.warning("pod %s: its dead containers were not removed: %s", worker.label, one_sentence(error))
        if threshold.resource == MEMORY or (self._has_image_disk and threshold.signal.startswith("nodefs")):
            return

        async def is_enough() -> bool:
            return threshold not in (await self.observe())[0]

        try:
            await self._images.remove_unused(is_enough)
        except CRIError as error:  # a pod is evicted all the same
            logger.warning("unused images were not removed: %s", one_sentence(error))

    async def _candidates(self, threshold: Threshold, seen: Observation) -> list[tuple[PodWorker, PodUsage]]:
        """Return the pods that may be evicted, in that order, with their usage of the threshold's resource."""
        active = {worker.uid: worker for worker in self._workers() if worker.is_evictable}
        pods = [worker.pod for worker in active.values()]
        is_imagefs = threshold.signal.startswith("imagefs")
        usage = await pod_usage(
            self._services,
            pods,
            threshold.resource,
            layers=is_imagefs or not self._has_image_disk,
            files=not (is_imagefs and self._has_image_disk),
        )
        uids = [pod["metadata"]["uid"] for pod in rank(pods, threshold.resource, usage)]
        eligible = set(uids)
        if threshold.shares_disk:
            self._kept_sizes[threshold] = kept_sizes(pods, usage, self._kept_sizes.get(threshold, {}))
            eligible = culprits(threshold, seen, usage, self._kept_sizes[threshold])
        return [(active[uid], usage.get(uid, PodUsage())) for uid in uids if uid in eligible]

    async def _evict_one(self, threshold: Threshold, seen: Observation) -> None:
        if not (candidates := await self._candidates(threshold, seen)):
            return
        worker, usage = candidates[0]
        pod = worker.pod
        soft_grace = min(self._services.kubelet.max_pod_grace_seconds, grace_seconds(pod))
        grace = max(soft_grace if threshold.grace_seconds else 0, EVICTION_GRACE_SECONDS)
        message = eviction_message(pod, threshold, seen, usage)
        logger.warning("pod %s is evicted: %s", worker.label, message)
        worker.evict(message, grace, is_disruption=True)
        with contextlib.suppress(TimeoutError):  # the next reading should show what this pod has freed
            async with timeout(self._services.clock, grace + CLEANUP_SECONDS):
                await worker.released.wait()

    def _warn(self, reason: str, message: str) -> None:
        name = self._services.node()["metadata"]["name"]
        self._services.events.event(
            {"apiVersion": "v1", "kind": "Node", "name": name, "uid": name}, "Warning", reason, message
        )
