"""A private snapshot of a cluster, read once through the API, for simulations."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from sextant._shared.kube.client.resources import NODES, PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.scheduler.config.file import read_configuration
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._systems.kubernetes.scheduler.framework import Change
from sextant._systems.kubernetes.scheduler.live.placer import Placer
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo
from sextant._systems.kubernetes.scheduler.profiles import profiles_of


class ClusterSnapshot:
    def __init__(self, client: RestClient, config: SchedulerConfig) -> None:
        # reserving may have effects outside the scheduler
        profiles = {name: replace(one, reservers=()) for name, one in profiles_of(config, client).items()}
        self.placer = Placer(client, self, profiles, config.configuration.extenders, lambda _count: 0)
        self.snapshot = self.placer.snapshot
        self.waiting: dict[str, PodInfo] = {}

    def waits(self, pod: PodInfo) -> None:
        self.waiting[pod.uid] = pod
        if pod.nominated_node:
            self.placer.nominations.add(pod, pod.nominated_node)

    def settled(self, uid: str, node: str) -> None:
        self.waiting.pop(uid, None)
        self.placer.nominations.remove(uid, node)

    def happened(self, change: Change) -> None:
        """Do nothing: a simulation has no queue to wake."""

    def group_changed(self, key: str) -> None:
        """Do nothing: a simulation has no queue to wake."""


def scheduler_config(path: Path | None) -> SchedulerConfig:
    """Return a simulation's scheduler settings: those of a KubeSchedulerConfiguration file, or the defaults."""
    return SchedulerConfig(configuration=read_configuration(path))


@asynccontextmanager
async def take_snapshot(client: RestClient, config: SchedulerConfig | None = None) -> AsyncIterator[ClusterSnapshot]:
    """Take a snapshot of the cluster. It is not updated afterwards."""
    for resource in (NODES, PODS):
        await client.list(resource, limit=1)  # informers would try a refusing or absent server again and again
    cluster = ClusterSnapshot(client, config or SchedulerConfig())
    async with asyncio.TaskGroup() as group:
        following = group.create_task(cluster.snapshot.informers.run())
        await cluster.snapshot.fill()
        following.cancel()
    try:
        yield cluster
    finally:
        await cluster.placer.close()
