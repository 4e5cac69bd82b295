"""Background tasks: task sets with an owner, and restarting with back-off."""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.errors import SextantError, one_sentence


class RestartsExhaustedError(SextantError):
    """A task under ``guard`` exceeded its restart limit. The last failure is the exception's cause."""


async def guard(
    name: str,
    coro_factory: Callable[[], Coroutine[Any, Any, None]],
    clock: Clock,
    backoff: Backoff,
    logger: logging.Logger,
    *,
    max_restarts: int | None = None,
    within_seconds: float = 300.0,
) -> None:
    """Run ``coro_factory()`` until it returns, restarting it with back-off whenever it raises.

    A run longer than ``within_seconds`` resets the back-off.

    Raises:
        RestartsExhaustedError: there were ``max_restarts`` failures within ``within_seconds``.

    """
    failures: deque[float] = deque()
    while True:
        started = clock.monotonic()
        try:
            await coro_factory()
        except Exception as exc:
            ended = clock.monotonic()
            if ended - started > within_seconds:
                backoff.reset()
            failures.append(ended)
            while ended - failures[0] > within_seconds:
                failures.popleft()
            if max_restarts is not None and len(failures) > max_restarts:
                raise RestartsExhaustedError(
                    f"{name} failed {len(failures)} times within {within_seconds:g} s: {one_sentence(exc)}"
                ) from exc
            delay = backoff.next()
            logger.exception("task failed, restarting", extra={"task": name, "delay_seconds": round(delay, 3)})
            await clock.sleep(delay)
        else:
            return


async def first_of(*works: Awaitable[object]) -> int:
    """Wait for the first awaitable to finish, and return its index or raise its exception.

    The others are cancelled, and have ended by then. Of several that finish together, the lowest index is returned.
    """
    tasks = [asyncio.ensure_future(work) for work in works]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        # gather tells the children's cancellation from our own, which must not be lost here
        await asyncio.gather(*tasks, return_exceptions=True)
    for task in done:
        task.result()
    return min(map(tasks.index, done))


class TaskSet:
    """A set of background tasks. Keeps a strong reference to each and passes each failure to ``on_failure`` once."""

    def __init__(self, on_failure: Callable[[BaseException], None]) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()
        self._on_failure = on_failure

    def __len__(self) -> int:
        return len(self._tasks)

    def spawn(self, coro: Coroutine[Any, Any, None], *, name: str) -> None:
        self.create(coro, name=name)

    def create[Result](self, coro: Coroutine[Any, Any, Result], *, name: str) -> asyncio.Task[Result]:
        """Spawn a task and return it, so that the caller can await or cancel it individually."""
        task = asyncio.get_running_loop().create_task(coro, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    async def cancel(self) -> None:
        """Cancel every task and wait for all, including those spawned meanwhile."""
        while self._tasks:
            pending = list(self._tasks)
            for task in pending:
                task.cancel()
            await asyncio.wait(pending)
            await asyncio.sleep(0)  # noqa: TID251 - a plain yield, for the callbacks that drop the tasks

    def _done(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._on_failure(error)
