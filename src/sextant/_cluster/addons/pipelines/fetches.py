"""Reads from Git servers and registries in the background, so that a dead server occupies no reconcile worker.

Upstream counterpart: Tekton's ResolutionRequests. Here they are kept in memory, and start again after a restart.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

from sextant._cluster.addons.pipelines.model.runs import RunError
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.fair_limiter import FairLimiter
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of

MAX_FETCHES, MAX_FETCHES_PER_SERVER = 16, 4
TIMEOUT_SECONDS = 300.0
"""The time limit of a fetch, including its wait for a turn."""


class InProgressError(Exception):
    """A fetch has not ended. Its object is reconciled again when it has."""


class Fetches:
    """The fetches of each object, and their outcomes until ``forget``.

    ``requeue`` has, by kind, the function that puts an object's key into its work queue.
    """

    def __init__(self, clock: Clock) -> None:
        self.requeue: dict[str, Callable[[str], None]] = {}
        self._clock = clock
        self._group: asyncio.TaskGroup | None = None
        self._tasks: dict[tuple[str, str], dict[tuple[str, str], asyncio.Task[Any]]] = {}
        self._limiter = FairLimiter(MAX_FETCHES, MAX_FETCHES_PER_SERVER)

    async def run(self) -> None:
        """Own the fetches until cancelled. At other times ``result`` waits for its fetch."""
        async with asyncio.TaskGroup() as group:
            self._group = group
            try:
                await asyncio.get_running_loop().create_future()
            finally:
                self._group = None
                self._tasks.clear()

    async def result[T](self, owner: JSONObject, server: str, name: str, fetch: Callable[[], Awaitable[T]]) -> T:
        """Return or raise the outcome of ``owner``'s fetch ``name`` from ``server``, which the first call starts.

        Raises:
            InProgressError: there is no outcome yet.

        """
        if self._group is None:
            return await fetch()
        kind, key, own = owner["kind"], key_of(owner), (owner["metadata"]["uid"], name)
        tasks = self._tasks.setdefault((kind, key), {})
        if own not in tasks:
            tasks[own] = self._group.create_task(self._outcome(server, fetch), name=f"pipelines.fetch {key}")
            tasks[own].add_done_callback(lambda task: None if task.cancelled() else self.requeue[kind](key))
        if not tasks[own].done():
            raise InProgressError(f"waiting for {server}")
        outcome: T | Exception = tasks[own].result()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def forget(self, kind: str, key: str) -> None:
        """Cancel an object's fetches, and drop their outcomes."""
        for task in self._tasks.pop((kind, key), {}).values():
            task.cancel()

    @contextlib.asynccontextmanager
    async def turn(self, server: str) -> AsyncIterator[None]:
        """Wait for a turn to read from ``server``. Raise ``RunError`` if that and the block exceed the time limit."""
        try:
            async with timeout(self._clock, TIMEOUT_SECONDS), self._limiter.hold(server):
                yield
        except TimeoutError:
            raise RunError(f"{server} has not answered in time") from None

    async def _outcome[T](self, server: str, fetch: Callable[[], Awaitable[T]]) -> T | Exception:
        try:
            async with self.turn(server):
                return await fetch()
        except Exception as problem:  # noqa: BLE001 - raised by ``result``
            return problem
