"""Splits a deployment into Compose's two steps, creating and starting.

The pipeline builds the images and applies all objects but the workloads. It then offers those as a ``PendingStart``,
and waits while the command starts them in order. Afterwards it goes on to its clean-up.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from typing import Any, NamedTuple

from sextant._compose.cluster.blocking import BlockingSession
from sextant.api._projects import ProjectService
from sextant.foundation.jsonio import JSONObject


class PendingStart(NamedTuple):
    """The services that are about to be applied, with the containers that they have or will get."""

    services: Sequence[ProjectService]
    replaced: Collection[str]
    """The services whose present containers are about to be replaced."""
    apply: Callable[[str], Awaitable[None]]
    """Applies the workload of a service, after ending the containers that it replaces."""


Start = Callable[[PendingStart], Awaitable[None]]
Deploy = Callable[[Start], Coroutine[Any, Any, list[JSONObject]]]
"""Runs a deployment. It returns the objects that it has withheld for a one-off."""


class SuspendedDeployment:
    """A deployment that pauses at its ``PendingStart`` until ``resume``."""

    def __init__(self, cluster: BlockingSession, deploy: Deploy) -> None:
        self._offer: Future[PendingStart] = Future()
        self._start_outcome: Future[None] = Future()
        self._job = cluster.begin(deploy(self._pause))

    def pending(self) -> PendingStart | None:
        """Wait for the pause. Return None if the deployment has ended without one, having nothing to start."""
        either: list[Future[Any]] = [self._offer, self._job.outcome]
        wait(either, return_when=FIRST_COMPLETED)
        return self._offer.result() if self._offer.done() else None

    def resume(self, error: Exception | None = None) -> list[JSONObject]:
        """Tell how the start has ended, wait for the deployment's end, and return what that returns."""
        if error:
            self._start_outcome.set_exception(error)
        else:
            self._start_outcome.set_result(None)
        return self._job.outcome.result()

    async def _pause(self, pending: PendingStart) -> None:
        self._offer.set_result(pending)
        await asyncio.shield(asyncio.wrap_future(self._start_outcome))
