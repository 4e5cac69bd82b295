"""A pool of reusable, eagerly started tasks, so that a handler that never suspends needs no new task.

A handler's first step runs synchronously as an idle pooled task, using asyncio's documented "Task lifetime support"
functions. It is handed to that task only if it suspends. The handler therefore sees ``current_task``, timeouts and
cancellation as usual, and may have finished when ``run`` returns.
"""

import asyncio
from asyncio.tasks import _enter_task, _leave_task
from collections.abc import Callable, Coroutine, Generator
from contextvars import Context, copy_context
from types import coroutine
from typing import Any, Final

SPARES: Final = 64
"""The maximum number of idle tasks kept in the pool."""

_OVER: Final = object()

type Work = Coroutine[Any, Any, None]


@coroutine
def _rest(steps: Generator[Any, Any], awaited: object) -> Generator[Any, Any]:
    """Resume a coroutine that was started elsewhere and is suspended on ``awaited``."""
    while True:
        try:
            yield awaited
        except BaseException as error:  # noqa: BLE001 - it is the work's to handle
            try:
                awaited = steps.throw(error)
            except StopIteration:
                return
        else:
            yield from steps
            return


async def _raise(error: BaseException) -> None:
    raise error


class _Worker:
    """A pooled task, and the future-like object that it awaits while idle. Calling its stored callback resumes it."""

    __slots__ = ("_asyncio_future_blocking", "_context", "_go_on", "_is_cancelled", "_pool", "task", "work")

    def __init__(self, pool: WorkerTasks, work: Work) -> None:
        self._asyncio_future_blocking = False
        self._pool = pool
        self._is_cancelled = False
        self._go_on: Callable[[_Worker], None]
        self._context = pool.context.copy()
        self.work: Any = work
        self.task: asyncio.Task[None] = pool.loop.create_task(self._live(), context=self._context)
        self.task.add_done_callback(self._ended)

    def begin(self, work: Work) -> bool:
        """Run the coroutine ``work`` as this task until it first suspends.

        Returns True if the task must continue it, because it suspended or raised, and False if it has finished.
        """
        self.work = work
        steps = work.__await__()
        try:
            awaited = self._context.run(next, steps, _OVER)
        except BaseException as error:  # noqa: BLE001 - the task ends with it
            self.work = _raise(error)
            return True
        if awaited is _OVER:
            self.work = None
            return False
        self.work = _rest(steps, awaited)
        return True

    def go_on(self) -> None:
        """Resume the task immediately."""
        self._context.run(self._go_on, self)
        if self._is_cancelled and not self.task.done():  # in its first step: that reaches what it waits for
            self.task.cancel()
            self.task.uncancel()

    @property
    def is_as_new(self) -> bool:
        """Whether the task is reusable: no context variable is changed and no cancellation is pending."""
        return self._context == self._pool.context and not self.task.cancelling()

    async def _live(self) -> None:
        while self.work is not None:
            await self.work
            self.work = None
            if self.is_as_new and self._pool.take_back(self):
                await self

    def _ended(self, task: asyncio.Task[None]) -> None:
        if self.work is not None:
            self.work.close()  # what was cancelled before its first line has not begun
        self._pool.forget(task)

    # what a task wants of a future

    def __await__(self) -> Generator[_Worker]:
        self._asyncio_future_blocking = True
        yield self
        if self._is_cancelled and self.work is None:
            raise asyncio.CancelledError

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return self._pool.loop

    def add_done_callback(self, callback: Callable[[_Worker], None], *, context: Context) -> None:
        del context  # the task's own
        self._go_on = callback

    def result(self) -> None:
        """Return nothing: the task finds its next coroutine in ``work``."""

    def cancel(self, msg: object = None) -> bool:
        del msg
        if not self._is_cancelled:
            self._is_cancelled = True
            if self.work is None:
                self._pool.lose(self)
                self._pool.loop.call_soon(self._go_on, self, context=self._context)
        return True


class WorkerTasks:
    """The task pool of one server. ``on_end`` is called when a task finishes its work."""

    def __init__(self, loop: asyncio.AbstractEventLoop, on_end: Callable[[], None]) -> None:
        self.loop = loop
        self.context = copy_context()
        """The template context that each handler starts with. No code runs in it."""
        self.busy: set[asyncio.Task[None]] = set()
        """The tasks that are running a handler."""
        self._spares: list[_Worker] = []
        self._on_end = on_end
        self._is_closed = False

    def run(self, work: Work) -> asyncio.Task[None] | None:
        """Start ``work``; return the task that continues it, or None if it has already finished.

        If called from a task, or if no pooled task is idle, it starts in the next loop iteration.
        """
        if not self._spares or asyncio.current_task(self.loop) is not None:
            worker = _Worker(self, work)
            self.busy.add(worker.task)
            return worker.task
        worker = self._spares.pop()
        task = worker.task
        _enter_task(self.loop, task)
        try:
            waits = worker.begin(work)
        finally:
            _leave_task(self.loop, task)
        if not waits and worker.is_as_new:
            self._spares.append(worker)
            return None
        self.busy.add(task)
        worker.go_on()
        return task if waits and not task.done() else None

    def own(self, task: asyncio.Task[None]) -> None:
        """Track an externally created task as busy until it ends."""
        self.busy.add(task)
        task.add_done_callback(self.forget)

    def forget(self, task: asyncio.Task[None]) -> None:
        if task in self.busy:
            self.busy.discard(task)
            self._on_end()

    def take_back(self, worker: _Worker) -> bool:
        """Return a finished worker to the pool. Returns False if it should exit instead."""
        if worker.task in self.busy:
            self.forget(worker.task)
        if self._is_closed or len(self._spares) >= SPARES:
            return False
        self._spares.append(worker)
        return True

    def lose(self, worker: _Worker) -> None:
        """Remove a cancelled worker from the pool."""
        if worker in self._spares:
            self._spares.remove(worker)

    async def close(self) -> None:
        """Stop the idle tasks. Busy ones stop when their work ends."""
        self._is_closed = True
        spares = [worker.task for worker in self._spares]
        for task in spares:
            task.cancel()
        if spares:
            await asyncio.wait(spares)
