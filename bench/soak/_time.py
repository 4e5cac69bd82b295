"""Sped-up time: an event loop that jumps to its next timer whenever it would wait for nothing else.

Work takes as long as it does, and every timer fires. So a busy machine slows a run down, but overloads no server in it.
"""

import asyncio
import heapq
import math
import selectors
from collections.abc import Callable, Coroutine
from contextvars import Context
from typing import Any
from unittest.mock import patch

from sextant._shared.foundation.clock import SystemClock

MIN_JUMP_SECONDS = 7.5
"""Timers may be this late. Otherwise most of a run would go to loops that poll several times a second."""


class _SkippingSelector(selectors.DefaultSelector):
    def __init__(self, is_busy: Callable[[], bool], least_jump: Callable[[], float]) -> None:
        super().__init__()
        self.skipped = 0.0
        self._is_busy = is_busy
        self._least_jump = least_jump

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if not timeout or self._is_busy():
            return super().select(timeout)
        events = super().select(0)
        if not events:
            self.skipped += max(timeout, self._least_jump())
        return events


class SkippingLoop(asyncio.SelectorEventLoop):
    """Skips time unless a thread works for it. Both ends of every connection must be on this loop."""

    def __init__(self) -> None:
        self.is_busy: Callable[[], bool] = lambda: False
        """Tells of work that ``run_in_executor`` has not started."""
        self.punctual_seconds = math.inf
        """Longer timers are not late, so that what they repeat keeps its phase."""
        self._pace = 1.0
        self._punctual_times: list[float] = []
        self._jobs: set[asyncio.Future[Any]] = set()
        self._skipping = _SkippingSelector(lambda: bool(self._jobs) or self.is_busy(), self._least_jump)
        super().__init__(self._skipping)

    def time(self) -> float:
        return super().time() * self._pace + self._skipping.skipped

    def set_pace(self, pace: float) -> None:
        """Count a real second as ``pace`` seconds, so that a slow machine keeps to a run's schedule too."""
        self._skipping.skipped += super().time() * (self._pace - pace)
        self._pace = pace

    def call_at[*Ts](
        self, when: float, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.TimerHandle:
        if when - self.time() > self.punctual_seconds:
            heapq.heappush(self._punctual_times, when)
        return super().call_at(when, callback, *args, context=context)

    def _least_jump(self) -> float:
        now, times = self.time(), self._punctual_times
        while times and times[0] <= now:
            heapq.heappop(times)
        return min(MIN_JUMP_SECONDS, times[0] - now) if times else MIN_JUMP_SECONDS

    def run_in_executor[*Ts, T](self, executor: Any, func: Callable[[*Ts], T], *args: *Ts) -> asyncio.Future[T]:
        job = super().run_in_executor(executor, func, *args)
        self._jobs.add(job)
        job.add_done_callback(self._jobs.discard)
        return job

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Run ``work`` with every ``SystemClock`` on this loop's time, and close the loop."""
        origin = SystemClock.now() - self.time()
        with (
            patch.object(SystemClock, "monotonic", staticmethod(self.time)),
            patch.object(SystemClock, "now", staticmethod(lambda: origin + self.time())),
            asyncio.Runner(loop_factory=lambda: self) as runner,
        ):
            return runner.run(work)
