"""Idleness detection for an in-process cluster.

Queues, watches and workers are all tasks of one event loop. So the cluster is idle when no task can run, none of its
API requests is unanswered, and the store has no write in progress.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager
from typing import Any, cast

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.rest import InitialList
from sextant._shared.wire.http.messages import ClientResponse, ClientStream, Transport
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer

SETTLE_SECONDS = 60.0

_QUIET_ITERATIONS = 8
"""More event loop iterations than the longest chain of callbacks by which one task wakes another."""
_IO_POLL_SECONDS = 0.001
_SAMPLE_SECONDS = 0.05


class NotSettledError(SextantError):
    """The cluster did not become idle in time. The message names what is busy."""


class TaskMonitor:
    """A task factory that counts the steps of its tasks, since event loops do not tell whether a task is runnable."""

    def __init__(self, previous: Any) -> None:
        self.previous = previous
        self.users = 0
        self.steps = 0
        self.observing = asyncio.Lock()
        """Held around ``is_quiet``, so that two observers do not keep each other waiting."""
        self.sample: Counter[str] | None = None

    def __call__(self, loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
        counted = _CountedCoroutine(coroutine, self)
        if self.previous is None:
            return asyncio.Task(counted, loop=loop, **options)
        return cast("asyncio.Task[Any]", self.previous(loop, counted, **options))

    def count_step(self) -> None:
        self.steps += 1
        if self.sample is not None and (task := asyncio.current_task()) is not None:
            self.sample[task.get_name()] += 1

    async def is_quiet(self) -> bool:
        """Whether no task runs in the next iterations of the loop. Callbacks do the waiting, so it does not count."""
        loop, steps = asyncio.get_running_loop(), self.steps
        waited: asyncio.Future[bool] = loop.create_future()

        def iterate(left: int) -> None:
            if left:
                loop.call_soon(iterate, left - 1)
            elif not waited.done():
                waited.set_result(self.steps == steps)

        iterate(_QUIET_ITERATIONS)
        return await waited

    async def busiest(self) -> list[str]:
        """Return the names of the tasks that run most often during a short sample."""
        sample = self.sample = Counter()
        try:
            await SystemClock().sleep(_SAMPLE_SECONDS)
        finally:
            self.sample = None
        return [name for name, _ in sample.most_common() if not name.startswith("Task-")]


class _CountedCoroutine(Coroutine[Any, Any, Any]):
    __slots__ = ("_coroutine", "_monitor")

    def __init__(self, coroutine: Coroutine[Any, Any, Any], monitor: TaskMonitor) -> None:
        self._coroutine = coroutine
        self._monitor = monitor

    def send(self, value: Any) -> Any:
        self._monitor.count_step()
        return self._coroutine.send(value)

    def throw(self, *error: Any) -> Any:
        self._monitor.count_step()
        return self._coroutine.throw(*error)

    def close(self) -> None:
        self._coroutine.close()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._coroutine.__await__()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)


@contextmanager
def monitoring_tasks() -> Iterator[TaskMonitor]:
    """Monitor the tasks that are created on the running loop during the block. Overlapping blocks share a monitor."""
    loop = asyncio.get_running_loop()
    factory = loop.get_task_factory()
    monitor = factory if isinstance(factory, TaskMonitor) else TaskMonitor(factory)
    loop.set_task_factory(monitor)
    monitor.users += 1
    try:
        yield monitor
    finally:
        monitor.users -= 1
        if not monitor.users and loop.get_task_factory() is monitor:
            loop.set_task_factory(monitor.previous)


class MonitoredEndpoint:
    """An in-process API endpoint that knows its clients' unanswered requests, and gives them ``clock``."""

    def __init__(self, api: CompleteApiServer, clock: Clock, initial_list: InitialList | None = None) -> None:
        self.clock = clock
        self.initial_list = initial_list
        self.other_calls: Callable[[], list[str]] = list
        """Describes the clients' unanswered calls to other servers."""
        self._api = api
        self._requests: dict[object, str] = {}

    def transport(self, user: str, groups: tuple[str, ...] = ()) -> Transport:
        return cast("Transport", _MonitoredTransport(self._api.transport(user, groups), user, self._requests))

    def pending(self) -> list[str]:
        """Describe the unanswered requests and the store's writes in progress."""
        engine = self._api.server.engine
        is_writing = isinstance(engine, EmbeddedEngine) and engine.queued_writes
        return [*self._requests.values(), *self.other_calls(), *(["a write to the store"] if is_writing else [])]


class _MonitoredTransport:
    def __init__(self, inner: Transport, user: str, requests: dict[object, str]) -> None:
        self._inner = inner
        self._user = user
        self._requests = requests

    def __getattr__(self, name: str) -> Any:
        return getattr(self._inner, name)

    async def request(self, method: str, target: str, **options: Any) -> ClientResponse:
        return await self._monitored(method, target, self._inner.request(method, target, **options))

    async def stream(self, method: str, target: str, **options: Any) -> ClientStream:
        return await self._monitored(method, target, self._inner.stream(method, target, **options))

    async def _monitored[T](self, method: str, target: str, response: Awaitable[T]) -> T:
        self._requests[response] = f"{method} {target} by {self._user}"
        try:
            return await response
        finally:
            del self._requests[response]


async def wait_idle(tasks: TaskMonitor, endpoint: MonitoredEndpoint, seconds: float) -> None:
    """Wait until the cluster is idle.

    Raises:
        NotSettledError: it is not within ``seconds`` of real time.

    """
    clock = SystemClock()
    deadline = clock.monotonic() + seconds
    while True:
        async with tasks.observing:
            was_pending = bool(endpoint.pending())
            is_quiet = await tasks.is_quiet()
        if is_quiet and not was_pending and not endpoint.pending():
            return
        if clock.monotonic() > deadline:
            busy = [*endpoint.pending()[:3], *(await tasks.busiest())[:5]]
            raise NotSettledError(
                f"the cluster is still busy after {seconds:g} s: {', '.join(busy) or 'unnamed tasks'}"
            )
        if endpoint.pending():
            await clock.sleep(_IO_POLL_SECONDS)
