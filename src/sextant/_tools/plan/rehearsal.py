"""A rehearsal: a running copy of a snapshot, in which nothing happens without a change and time passes on request."""

import itertools
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager

from sextant._shared.foundation.children.processes import temporary_directory
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType
from sextant._systems.kubernetes.scheduler.config.settings import SchedulerConfig
from sextant._tools.plan.copy.cluster import CopiedCluster
from sextant._tools.plan.copy.mirror import Subscriber
from sextant._tools.plan.model import PlanError, Snapshot
from sextant._tools.plan.observations import Observations

_QUIET_SECONDS = 16.0
"""How long after a write every timer fires on time. It exceeds the retry periods of the scheduler and the kubelet."""
_LONGEST_WAIT_SECONDS = 3700.0
"""How long after a write a controller's timer is still awaited."""
_MAX_STEPS = 50_000
_WRITES_PER_PROGRESS = 250


class Rehearsal:
    """The copy of ``snapshot``. ``caveats`` grows by one for each assumption that is used."""

    def __init__(self, snapshot: Snapshot, cluster: CopiedCluster) -> None:
        self.snapshot = snapshot
        self.cluster = cluster
        self.caveats = cluster.assumptions.caveats
        self._steps = 0

    def objects(self, resource: ResourceType) -> list[JSONObject]:
        """Return the current objects of a resource. They are shared, and must not be modified."""
        return self.cluster.mirror.objects(resource)

    def subscribe(self, callback: Subscriber) -> None:
        """Pass the old and the new state of every later write to ``callback``, in commit order."""
        self.cluster.mirror.subscribers.append(callback)

    async def step(self) -> bool:
        """Skip to the next timer and run what it causes. Return False if nothing more would happen."""
        clock = self.cluster.clock
        workers = self.cluster.workers
        mirror = self.cluster.mirror
        await self._wait_idle()
        deadline = clock.next_deadline()
        if deadline > mirror.written_at + _QUIET_SECONDS:
            if await workers.scale_up():
                await self._wait_idle()
                return True
            deadline = workers.next_due()
            if deadline > max(mirror.written_at, workers.lost_at) + _LONGEST_WAIT_SECONDS:
                self._steps = 0
                return False
        self._steps += 1
        if self._steps > _MAX_STEPS:
            raise PlanError(f"the copy does not come to rest: {mirror.last_written} keeps changing")
        await clock.skip_to(deadline)
        await self._wait_idle()
        return True

    async def settle(self) -> None:
        """Skip time until everything is finished or stuck. Raises PlanError if the copy keeps changing."""
        while await self.step():
            pass

    async def _wait_idle(self) -> None:
        await self.cluster.workers.wait_idle()
        self.cluster.mirror.raise_failure()
        self.cluster.failures.raise_failure()


@asynccontextmanager
async def rehearsal(
    snapshot: Snapshot,
    *,
    scheduler_config: SchedulerConfig | None = None,
    progress: Callable[[str], None] = lambda _text: None,
) -> AsyncIterator[Rehearsal]:
    """Run a copy of ``snapshot``, at rest, for the block. The snapshot is not modified."""
    progress(f"Starting a copy of {sum(map(len, snapshot.objects.values())):,} objects")
    writes = itertools.count(1)

    def count_write(_old: JSONObject | None, _new: JSONObject | None) -> None:
        if (count := next(writes)) % _WRITES_PER_PROGRESS == 0:
            progress(f"Rehearsing: {count:,} updates so far")

    async with AsyncExitStack() as stack:
        directory = stack.enter_context(temporary_directory("sextant-cluster-"))
        cluster = CopiedCluster(snapshot, scheduler_config, directory)
        logger = logging.getLogger("sextant")
        logger.addHandler(cluster.failures)
        stack.callback(logger.removeHandler, cluster.failures)
        await stack.enter_async_context(cluster)
        copy = Rehearsal(snapshot, cluster)
        copy.subscribe(count_write)
        try:
            await copy.settle()
            cluster.assumptions.observations = Observations()  # those so far are of the source's unfinished work
            yield copy
            cluster.failures.raise_failure()
        except Exception as error:  # noqa: BLE001 - raised below, where no task group wraps it
            failure = error
        else:
            return
    raise failure
