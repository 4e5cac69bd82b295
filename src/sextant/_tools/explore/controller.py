"""The controller under test: keeps its process running, and decides when it has started and when it is quiet.

Waiting is counted in *idle time*, during which the controller could have acted and did not. A loaded machine
therefore makes a run slower without changing its result.
"""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path

from sextant._shared.foundation.children.processes import Child, started
from sextant._shared.foundation.clock import SystemClock
from sextant._tools.explore.activity import is_runnable
from sextant._tools.explore.faults import ExploreError, Fault
from sextant._tools.explore.mirror import Mirror
from sextant._tools.explore.proxy import FaultProxy
from sextant._tools.explore.records import Record
from sextant._tools.simulation.cluster import ADMIN, MASTERS, Cluster

TICK_SECONDS = 0.04
_START_SECONDS = 120.0
_SETTLE_SECONDS = 60.0
_WATCH_SECONDS = 5.0
"""The idle time to wait for expected watches. It exceeds client-go's back-off before a relist."""
_BUSY_WEIGHT = 0.02
"""Busy time counts a little, so that a controller that spins without changing anything is quiet in the end."""
_MAX_EXITS = 5


class Controller:
    """One run's controller process and its proxy."""

    def __init__(self, cluster: Cluster, mirror: Mirror, record: Record, fault: Fault | None) -> None:
        self.proxy = FaultProxy(cluster.api.server.handler, mirror, record, fault, self.kill)
        self.is_up = asyncio.Event()
        self.is_installed = asyncio.Event()
        """Cleared while the run sets up what the controller needs."""
        self.is_installed.set()
        self._cluster, self._mirror, self._record = cluster, mirror, record
        self._clock = SystemClock()
        self._child: Child | None = None
        self._was_killed = False
        self._initial_watches: int | None = None

    async def supervise(self, argv: Sequence[str], environment: Mapping[str, str], output: Path) -> None:
        """Run the controller and restart it whenever it exits, as a kubelet would."""
        await self.is_installed.wait()
        exits = 0
        while exits < _MAX_EXITS:
            self._was_killed = False
            async with started(argv, environment, output) as self._child, asyncio.TaskGroup() as tasks:
                starting = tasks.create_task(self._await_start())
                code = await self._child.wait()
                starting.cancel()
                self.is_up.clear()
            if not self._was_killed:
                if not self._record.has_fired:
                    raise ExploreError(f"the controller exited with code {code}")
                exits += 1
            self.proxy.watches.clear()
            await self._release_leases()
        self._record.unsettled = f"it exited {exits} times, last with code {code}"

    async def kill(self) -> None:
        assert self._child is not None
        self._was_killed = True
        self.is_up.clear()
        self._child.kill()
        await self._child.wait()

    async def tick(self) -> float:
        """Sleep briefly, and return the idle time that has passed."""
        requests = self.proxy.requests
        await self._clock.sleep(TICK_SECONDS)
        is_calling = self.proxy.in_flight or self.proxy.requests != requests
        is_busy = is_calling or self._is_runnable()
        return TICK_SECONDS * (_BUSY_WEIGHT if is_busy else 1)

    def _is_runnable(self) -> bool:
        return self._child is not None and is_runnable(self._child.pid)

    async def await_quiet(self, seconds: float, limit: float = _SETTLE_SECONDS) -> bool:
        """Wait until no object has changed for ``seconds`` of idle time. False if they still do after ``limit``."""
        idle, changes, deadline = 0.0, self._mirror.changes, self._clock.monotonic() + limit
        while idle < seconds:
            idle += await self.tick()
            if idle >= seconds:
                await self._cluster.settle()
            if not self.is_up.is_set():
                await self.is_up.wait()
                idle, deadline = 0.0, self._clock.monotonic() + limit
            if changes != self._mirror.changes:
                if self._clock.monotonic() > deadline:
                    return False
                idle, changes = 0.0, self._mirror.changes
        return True

    async def await_watches(self, count: int) -> None:
        idle = 0.0
        while len(self.proxy.watches) < count and idle < _WATCH_SECONDS:
            idle += await self.tick()

    async def _await_start(self) -> None:
        requests, deadline = self.proxy.requests, self._clock.monotonic() + _START_SECONDS
        while self.proxy.requests == requests:
            if self._clock.monotonic() > deadline:
                raise ExploreError(f"the controller read no object in {_START_SECONDS:g} s; does it use $KUBECONFIG?")
            await self._clock.sleep(TICK_SECONDS)
        await self.await_watches(1 if self._initial_watches is None else self._initial_watches)
        self.is_up.set()

    def note_started(self) -> None:
        """Take the watches that are open now as the sign that a restart is complete."""
        self._initial_watches = len(self.proxy.watches)

    async def _release_leases(self) -> None:
        """Spare the next process the wait for its dead predecessor's leader lease to expire."""
        transport = self._cluster.api.transport(ADMIN, MASTERS)
        for namespace, name in list(self.proxy.leases):
            reply = await transport.request(
                "PATCH",
                f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}",
                headers=[("content-type", "application/merge-patch+json")],
                body=b'{"spec":{"holderIdentity":""}}',
            )
            if reply.status not in {200, 404}:
                raise ExploreError(f"the lease {namespace}/{name} could not be released: status {reply.status}")
