"""The scheduler as a component, alone or as one of several that elect a leader."""

import asyncio
import socket
import uuid

from sextant.client.leaderelection import LeaderElector
from sextant.client.rest import RestClient
from sextant.foundation.component import Host
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.tasks import TaskSet
from sextant.scheduler.config.settings import SchedulerConfig
from sextant.scheduler.live.dispatcher import Dispatcher
from sextant.scheduler.live.placer import Placer
from sextant.scheduler.podinfo import DEFAULT_NAME, FINAL_PHASES
from sextant.scheduler.profiles import profiles_of

__all__ = ["DEFAULT_NAME", "FINAL_PHASES", "JSONObject", "Scheduler", "SchedulerConfig"]


class Scheduler:
    """Places the pods that name one of its profiles."""

    def __init__(self, client: RestClient, config: SchedulerConfig | None = None) -> None:
        self._client, self._config = client, config or SchedulerConfig()
        self._profiles = profiles_of(self._config, client)
        self.placer: Placer | None = None
        """There while this instance places pods."""

    async def start(self, host: Host) -> None:
        working = asyncio.Event()
        if self._config.leader_elect:
            host.spawn(self._lead(host, working), name="scheduler")
        else:
            host.spawn(self._work(host, working), name="scheduler")
            await working.wait()

    async def stop(self) -> None:
        """Nothing is held back: bindings in flight are cancelled with the host's tasks and retried at the next start."""

    async def _lead(self, host: Host, working: asyncio.Event) -> None:
        """The caches are filled after the election, so they show all that the last leader did."""
        lease = self._config.configuration.leader_election.lease(f"{socket.gethostname()}_{uuid.uuid4()}")
        async with LeaderElector(self._client, lease).leading():
            await self._work(host, working)

    async def _work(self, host: Host, working: asyncio.Event) -> None:
        failures: asyncio.Queue[BaseException] = asyncio.Queue()
        tasks = TaskSet(failures.put_nowait)
        dispatcher = Dispatcher(self._client, host, tasks, self._config, self._profiles)
        try:
            await dispatcher.start()
            self.placer = dispatcher.placer
            working.set()
            raise await failures.get()
        finally:
            self.placer = None
            working.set()
            await tasks.cancel()
            await dispatcher.placer.close()
