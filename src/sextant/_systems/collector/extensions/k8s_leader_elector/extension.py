"""Leader election through a Lease. Receivers that name this extension run only while it is the leader."""

import asyncio
import socket
from collections.abc import Callable, Coroutine
from typing import Any
from uuid import uuid4

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import TaskSet, first_of
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.cluster import (
    ClusterAccess,
    LeaderElector,
    LeadershipLostError,
    LeaseSettings,
    RestClient,
)
from sextant._systems.collector.component import Duration, Settings


class LeaderElectorConfig(ClusterAccess, frozen=True):
    """The Lease's name and the election's timing."""

    lease_name: str = ""
    lease_namespace: str = ""
    lease_duration: Duration = Duration(15)
    renew_deadline: Duration = Duration(10)
    retry_period: Duration = Duration(2)

    def __post_init__(self) -> None:
        if not self.lease_name or not self.lease_namespace:
            raise ValueError("lease name and namespace must be set")
        for name in ("lease_duration", "renew_deadline", "retry_period"):
            if getattr(self, name) <= 0:
                raise ValueError(f"{name} must be greater than zero")
        if self.lease_duration <= self.renew_deadline:
            raise ValueError("lease_duration must be greater than renew_deadline")
        if self.renew_deadline <= 1.2 * self.retry_period:
            raise ValueError("renew_deadline must be greater than retry_period * JitterFactor")


class KubernetesLeadership:
    """The ``k8s_leader_elector`` extension. It competes for the Lease while it runs, and releases it on shutdown."""

    def __init__(self, config: LeaderElectorConfig, settings: Settings) -> None:
        self._config = config
        self._settings = settings
        self._leads = asyncio.Event()
        self._lost = asyncio.Event()
        self._client: RestClient | None = None
        self._election = TaskSet(self._failed)

    async def start(self, host: Host) -> None:
        config = self._config
        client = self._client = config.client(host.clock)
        identity = f"{socket.gethostname()}_{uuid4()}"
        lease = LeaseSettings(
            config.lease_namespace,
            config.lease_name,
            identity,
            round(config.lease_duration),
            config.renew_deadline,
            config.retry_period,
        )
        self._election.spawn(self._compete(LeaderElector(client, lease)), name="leader election")

    async def stop(self) -> None:
        await self._election.cancel()
        if self._client is not None:
            await self._client.close()

    async def while_leading(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        while True:
            await self._leads.wait()
            if await first_of(work(), self._lost.wait()) == 0:
                return

    async def _compete(self, elector: LeaderElector) -> None:
        while True:
            try:
                async with elector.leading():
                    self._lost.clear()
                    self._leads.set()
                    await asyncio.Event().wait()
            except LeadershipLostError as error:
                self._settings.logger.warning("%s", one_sentence(error))
            finally:
                self._leads.clear()
                self._lost.set()

    def _failed(self, error: BaseException) -> None:
        self._settings.logger.error("the election failed: %s", one_sentence(error))
