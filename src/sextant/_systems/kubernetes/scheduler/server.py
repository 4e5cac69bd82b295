"""The scheduler component, with optional leader election."""

import asyncio

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.endpoint import ApiEndpoint
from sextant._shared.kube.client.leaderelection import LeaderElector, unique_identity
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.extension import Mounted, can_mount
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._systems.kubernetes.scheduler.explain.api import api_group
from sextant._systems.kubernetes.scheduler.live.dispatcher import Dispatcher
from sextant._systems.kubernetes.scheduler.live.placer import Placer
from sextant._systems.kubernetes.scheduler.podinfo import DEFAULT_NAME, FINAL_PHASES
from sextant._systems.kubernetes.scheduler.profiles import profiles_of

__all__ = ["DEFAULT_NAME", "FINAL_PHASES", "JSONObject", "Scheduler", "SchedulerConfig"]


class Scheduler:
    """The scheduler component. It schedules the pods whose schedulerName is one of its profiles.

    An in-process ``endpoint`` also serves its ``api``.
    """

    def __init__(
        self, client: RestClient, config: SchedulerConfig | None = None, *, endpoint: ApiEndpoint | None = None
    ) -> None:
        self._config = config or SchedulerConfig()
        self._elector: LeaderElector | None = None
        if self._config.leader_elect:
            self._elector = LeaderElector(client, self._config.configuration.leader_election.lease(unique_identity()))
        self._client = self._elector.fenced(client) if self._elector else client
        self._profiles = profiles_of(self._config, self._client)
        self._dispatcher: Dispatcher | None = None
        self._candidacy: asyncio.Task[None] | None = None
        self.api = api_group(self._profiles, lambda: self.placer)
        self._mounted = Mounted(self.api, endpoint) if can_mount(endpoint) else None

    @property
    def placer(self) -> Placer | None:
        """The scheduler's view of the cluster, while it is the leader."""
        return self._dispatcher.placer if self._dispatcher else None

    @property
    def is_backing_off(self) -> bool:
        """Whether a pod will be tried again as soon as its back-off ends."""
        return self._dispatcher is not None and self._dispatcher.is_backing_off

    def next_hopeful_attempt(self) -> float | None:
        """Return the monotonic time at which the next pod that may fit by now ends its back-off, or None."""
        return self._dispatcher.next_hopeful_attempt() if self._dispatcher else None

    async def start(self, host: Host) -> None:
        working = asyncio.Event()
        if self._elector:
            host.spawn(self._lead(self._elector, host, working), name="scheduler")
        else:
            host.spawn(self._work(host, working), name="scheduler")
            await working.wait()
        if self._mounted:
            await self._mounted.start(host)

    async def stop(self) -> None:
        """Stop and release the leader lease. In-flight bindings are cancelled; the next scheduler retries them."""
        if self._mounted:
            await self._mounted.stop()
        if self._candidacy:
            self._candidacy.cancel()
            await asyncio.wait([self._candidacy])

    async def _lead(self, elector: LeaderElector, host: Host, working: asyncio.Event) -> None:
        """Run as leader. Caches are synced after the election, so they include all writes of the previous leader."""
        self._candidacy = asyncio.current_task()

        async def term() -> None:
            if working.is_set():  # a plug-in may remember the reservations of the last term
                self._profiles.update(profiles_of(self._config, self._client))
            await self._work(host, working)

        await elector.lead(term, rejoins=self._config.rejoins_election)

    async def _work(self, host: Host, working: asyncio.Event) -> None:
        failures: asyncio.Queue[BaseException] = asyncio.Queue()
        tasks = TaskSet(failures.put_nowait)
        dispatcher = Dispatcher(self._client, host, tasks, self._config, self._profiles)
        try:
            await dispatcher.start()
            self._dispatcher = dispatcher
            working.set()
            raise await failures.get()
        finally:
            self._dispatcher = None
            working.set()
            await tasks.cancel()
            await dispatcher.placer.close()
