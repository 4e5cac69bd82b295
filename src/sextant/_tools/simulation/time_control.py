"""Settling and skipping time around an in-process API server. It loads no controller, scheduler or node."""

import asyncio
from contextlib import AsyncExitStack

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.config import ConfigError
from sextant._shared.kube.client.rest import InitialList
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer
from sextant._tools.simulation.clock import BRIEF_SECONDS, SimulationClock
from sextant._tools.simulation.nodes import UnknownNodeError
from sextant._tools.simulation.settling import SETTLE_SECONDS, MonitoredEndpoint, monitoring_tasks, wait_idle

MAX_ADVANCE_SECONDS = 10 * 365 * 86400
_MAX_SETTLE_SKIP_SECONDS = 12.0
"""A little more than the scheduler's longest back-off."""


class TimeControl:
    """The component that controls a cluster that is only an API server. ``Workers`` adds the rest."""

    def __init__(self, api: CompleteApiServer, clock: SimulationClock, initial_list: InitialList | None = None) -> None:
        self.clock = clock
        self.connected: set[str] = set()
        """The names of the nodes that stay Ready without heartbeats."""
        self._endpoint = MonitoredEndpoint(api, clock, initial_list)
        self._stack = AsyncExitStack()
        self._controlling = asyncio.Lock()

    @property
    def endpoint(self) -> MonitoredEndpoint:
        """The API server for components that follow the skipped time, and that settling waits for."""
        return self._endpoint

    async def start(self, host: Host) -> None:
        del host
        self._tasks = self._stack.enter_context(monitoring_tasks())
        self._stack.callback(self.clock.cancel_alarm)

    async def stop(self) -> None:
        await self._stack.aclose()

    async def settle(self, timeout: float = SETTLE_SECONDS) -> None:
        """Wait until only a request or the passing of time can change the cluster.

        Brief pauses, such as batching, first retries and the scheduler's back-off, are skipped, up to a limit.

        Raises:
            NotSettledError: the cluster was busy for ``timeout`` seconds of real time without a break.

        """
        async with self._controlling:
            await self._settle(timeout)

    async def advance(self, seconds: float, timeout: float = SETTLE_SECONDS) -> None:
        """Skip ``seconds`` from timer to timer, letting the cluster become idle after each, and then settle.

        Raises:
            ConfigError: ``seconds`` is negative or more than ten years.
            NotSettledError: the cluster was busy for ``timeout`` seconds of real time without a break.

        """
        if not 0 <= seconds <= MAX_ADVANCE_SECONDS:
            raise ConfigError(f"cannot advance by {seconds:g} s: the duration must be between 0 and 10 years")
        async with self._controlling:
            await wait_idle(self._tasks, self._endpoint, timeout)
            with self.clock.skipping(seconds) as end:
                while self.clock.monotonic() < end:
                    await self.clock.skip_to(min(self.clock.next_deadline(), end))
                    await wait_idle(self._tasks, self._endpoint, timeout)
            await self._catch_up()
            await self._settle(timeout)

    async def lose_node(self, name: str) -> None:
        raise _unknown_node(name)

    async def restore_node(self, name: str) -> None:
        raise _unknown_node(name)

    async def _settle(self, timeout: float) -> None:
        await wait_idle(self._tasks, self._endpoint, timeout)
        skipped = 0.0
        while self._is_pausing(skipped) and skipped < _MAX_SETTLE_SKIP_SECONDS:
            now = self.clock.monotonic()
            deadline = min(self.clock.next_deadline(), now + BRIEF_SECONDS)
            skipped += max(deadline - now, 0)
            await self.clock.skip_to(deadline)
            await wait_idle(self._tasks, self._endpoint, timeout)

    def _is_pausing(self, skipped: float) -> bool:
        """Whether some work goes on after a brief pause, once settling has ``skipped`` so many seconds."""
        del skipped
        return self.clock.has_brief_timer

    async def _catch_up(self) -> None:
        """Do what is done only once, at the end of a skip."""


def _unknown_node(name: str) -> UnknownNodeError:
    return UnknownNodeError(f"there is no simulated node {name!r} (nodes: none)")
