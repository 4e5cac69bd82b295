"""Lets the blocking commands use a ``Session``, whose event loop runs in a thread of its own.

The main thread stays free for signals. When one interrupts a call, that call's coroutine is cancelled, and has finished
its clean-up before the ``KeyboardInterrupt`` goes on. ``close`` does the same for the calls of other threads.
"""

import asyncio
import queue
import threading
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from typing import Any

from sextant._shared.foundation.errors import flatten
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.errors import RefusalError

_INTERRUPTED = "the command was interrupted"


class BlockingSession:
    """Any thread may ``call`` a coroutine that uses the ``session``."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self._tasks: set[asyncio.Task[Any]] = set()
        self._is_closing = False
        self._closing = threading.RLock()  # a signal handler may make a call while its thread begins one
        self._stop = asyncio.Event()
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop = self._runner.get_loop()
        self._thread = threading.Thread(target=self._run, name="session", daemon=True)
        self._thread.start()

    def call[Result](self, work: Coroutine[Any, Any, Result]) -> Result:
        job = self.begin(work)
        try:
            return job.outcome.result()
        except KeyboardInterrupt:
            job.cancel()
            job.outcome.exception()
            raise

    def begin[Result](self, work: Coroutine[Any, Any, Result]) -> Job[Result]:
        job = Job[Result](self._loop)
        with self._closing:
            if self._is_closing:
                work.close()
                raise RefusalError(_INTERRUPTED)
            self._loop.call_soon_threadsafe(job.start, work, self._tasks)
        return job

    def close(self) -> None:
        with self._closing:
            if not self._is_closing:
                self._loop.call_soon_threadsafe(self._stop.set)
            self._is_closing = True
        self._thread.join()

    def _run(self) -> None:
        with self._runner:
            self._runner.run(self._serve())

    async def _serve(self) -> None:
        await self._stop.wait()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
        await self.session.close()


class Job[Result]:
    """A coroutine that runs on the session's loop. ``outcome`` is set once it has ended, also after ``cancel``."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.outcome: Future[Result] = Future()
        self._loop = loop

    def start(self, work: Coroutine[Any, Any, Result], running: set[asyncio.Task[Any]]) -> None:
        self._task = self._loop.create_task(work)
        running.add(self._task)
        self._task.add_done_callback(running.discard)
        self._task.add_done_callback(self._finish)

    def cancel(self) -> None:
        if not self.outcome.done():
            self._loop.call_soon_threadsafe(lambda: self._task.cancel())  # noqa: PLW0108 - `start` may be yet to run

    def _finish(self, task: asyncio.Task[Result]) -> None:
        if task.cancelled():
            self.outcome.set_exception(RefusalError(_INTERRUPTED))
        elif error := task.exception():
            self.outcome.set_exception(flatten(error)[0] if isinstance(error, ExceptionGroup) else error)
        else:
            self.outcome.set_result(task.result())


class Feed[Item]:
    """Passes the items that a coroutine produces to the thread that iterates over them."""

    def __init__(self, cluster: BlockingSession) -> None:
        self._cluster = cluster
        self._items: queue.SimpleQueue[Item | None] = queue.SimpleQueue()

    def of(self, produce: Callable[[Callable[[Item], None]], Coroutine[Any, Any, None]]) -> Iterator[Item]:
        """Run ``produce`` with a function that takes an item. Yield the items until it ends, or until ``close``."""
        job = self._cluster.begin(produce(self._items.put))
        job.outcome.add_done_callback(lambda _: self.close())
        try:
            while (item := self._items.get()) is not None:
                yield item
            if job.outcome.done():
                job.outcome.result()
        finally:
            job.cancel()

    def close(self) -> None:
        self._items.put(None)
