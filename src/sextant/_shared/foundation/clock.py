"""Injectable clocks: the system clock in production, a virtual clock in tests.

Deadlines use the component's clock. Only shutdown and child-process timeouts use the event loop's time, so that a
stopped virtual clock cannot block a process from exiting.
"""

import asyncio
import heapq
import itertools
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Protocol


class Clock(Protocol):
    """Wall time, monotonic time and waiting, all in seconds."""

    def now(self) -> float:
        """Unix time in seconds."""
        ...

    def monotonic(self) -> float:
        """Return monotonic time in seconds, from an arbitrary origin."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Return after at least ``seconds`` of this clock."""
        ...


class SystemClock:
    """The clock of the machine."""

    now = staticmethod(time.time)  # noqa: TID251 - the one place that reads it
    monotonic = staticmethod(time.monotonic)  # noqa: TID251 - the one place that reads it

    async def sleep(self, seconds: float) -> None:
        if sys.platform == "win32" and seconds > 0:  # asyncio may run a timer early there
            deadline = self.monotonic() + seconds
            while (left := deadline - self.monotonic()) > 0:  # noqa: ASYNC110
                await asyncio.sleep(left)  # noqa: TID251
        else:
            await asyncio.sleep(seconds)  # noqa: TID251 - the one place that waits


class VirtualClock:
    """A fake clock that moves only through ``advance``. Sleepers wake in deadline order."""

    def __init__(self, start: float = 1_700_000_000.0) -> None:
        self._start = start
        self._elapsed = 0.0
        self._sleepers: list[tuple[float, int, asyncio.Future[None]]] = []
        self._order = itertools.count()

    def now(self) -> float:
        return self._start + self._elapsed

    def monotonic(self) -> float:
        return self._elapsed

    async def sleep(self, seconds: float) -> None:
        if seconds <= 0:
            await asyncio.sleep(0)  # noqa: TID251 - a plain yield
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heapq.heappush(self._sleepers, (self._elapsed + seconds, next(self._order), future))
        await future

    async def advance(self, seconds: float) -> None:
        """Advance the clock by ``seconds``.

        All sleepers that become due run, in deadline order, before this returns.
        """
        target = self._elapsed + seconds
        await self._settle()
        while self._sleepers and self._sleepers[0][0] <= target:
            deadline, _, future = heapq.heappop(self._sleepers)
            self._elapsed = max(self._elapsed, deadline)
            if not future.done():
                future.set_result(None)
            await self._settle()
        self._elapsed = target

    async def _settle(self) -> None:
        for _ in range(10):
            await asyncio.sleep(0)  # noqa: TID251 - a plain yield


class SkippingClock(ABC):
    """The base of a simulated cluster's clocks, which skip time while the programs around the cluster do not."""

    @abstractmethod
    def for_polling(self) -> Clock:
        """Return the clock of one polling loop."""


def real_time(clock: Clock) -> Clock:
    """Return the clock for connections and credentials, which skipped time must not expire: usually ``clock``."""
    return SystemClock() if isinstance(clock, SkippingClock) else clock


def polling(clock: Clock) -> Clock:
    """Return the clock for one loop that may leave out rounds while time is skipped: usually ``clock``."""
    return clock.for_polling() if isinstance(clock, SkippingClock) else clock


Timer = asyncio.TimerHandle | asyncio.Task[None]
"""A scheduled callback, which ``cancel`` cancels."""


def call_later(clock: Clock, seconds: float, callback: Callable[[], None]) -> Timer:
    """Like ``loop.call_later``, but timed by ``clock``."""
    if isinstance(clock, SystemClock):
        return asyncio.get_running_loop().call_later(max(seconds, 0), callback)
    return asyncio.create_task(_call_at(clock, clock.monotonic() + seconds, callback))


async def _call_at(clock: Clock, deadline: float, callback: Callable[[], None]) -> None:
    await clock.sleep(deadline - clock.monotonic())
    callback()


def timeout(clock: Clock, seconds: float | None) -> AbstractAsyncContextManager[asyncio.Timeout]:
    """Like ``asyncio.timeout``, but timed by ``clock``: raises ``TimeoutError`` after ``seconds``."""
    if seconds is None or isinstance(clock, SystemClock):
        return asyncio.timeout(seconds)
    return _timeout_by_timer(clock, seconds)


@asynccontextmanager
async def _timeout_by_timer(clock: Clock, seconds: float) -> AsyncIterator[asyncio.Timeout]:
    async with asyncio.timeout(None) as scope:
        timer = call_later(clock, seconds, lambda: scope.reschedule(0))
        try:
            yield scope
        finally:
            timer.cancel()
