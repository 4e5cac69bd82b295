"""The clock of a simulated cluster: the time of a base clock, usually the real one, plus the time that was skipped.

While time is skipped, timers fire in order and each at its own time. Only polling loops leave out rounds, so the cost
of skipping depends on what happens and hardly on the length of the interval.
"""

import asyncio
import heapq
import itertools
import math
from collections.abc import Iterator
from contextlib import contextmanager

from sextant._shared.foundation.clock import Clock, SkippingClock, SystemClock, Timer, VirtualClock, call_later

BRIEF_SECONDS = 1.0
"""A timer up to this long is a pause within some work, such as batching or a first retry."""

_EXACT_POLLS = 3
_POLL_GROWTH = 4
_ROUNDING_SECONDS = 1e-6


class SimulationClock(SkippingClock):
    """A clock that runs with ``base`` and can skip ahead. On a VirtualClock it stands still in between."""

    def __init__(self, base: Clock | None = None) -> None:
        self.wall: Clock = _WallClock(self)
        """Tells this clock's date but waits in real time, for whatever talks to programs outside the cluster."""
        self.skip_end = -math.inf
        """The monotonic time at which the current skip ends."""
        self._base: Clock = base or SystemClock()
        self._skipped = 0.0
        self._timers: list[tuple[float, int, asyncio.Future[None]]] = []
        self._brief: set[asyncio.Future[None]] = set()
        self._order = itertools.count()
        self._alarm: Timer | None = None

    def now(self) -> float:
        return self._base.now() + self._skipped

    def monotonic(self) -> float:
        return self._base.monotonic() + self._skipped

    async def sleep(self, seconds: float) -> None:
        if seconds <= 0:
            await self._base.sleep(0)
            return
        timer: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if seconds < math.inf:
            heapq.heappush(self._timers, (self.monotonic() + seconds, next(self._order), timer))
        if seconds <= BRIEF_SECONDS:
            self._brief.add(timer)
        if self._timers and self._timers[0][2] is timer:
            self._set_alarm()
        try:
            await timer
        finally:
            self._brief.discard(timer)

    def for_polling(self) -> Clock:
        return _PollingClock(self)

    @property
    def has_brief_timer(self) -> bool:
        return bool(self._brief)

    def next_deadline(self) -> float:
        """Return the monotonic time of the earliest timer; infinity if there is none."""
        while self._timers and self._timers[0][2].done():
            heapq.heappop(self._timers)
        return self._timers[0][0] if self._timers else math.inf

    @contextmanager
    def skipping(self, seconds: float) -> Iterator[float]:
        """Tell polling loops that the block skips ``seconds``. Yields the monotonic time of the end."""
        self.skip_end = self.monotonic() + seconds
        try:
            yield self.skip_end
        finally:
            self.skip_end = -math.inf

    async def skip_to(self, deadline: float) -> None:
        """Jump to a monotonic time, unless it has passed, and fire the timers that are due."""
        seconds = max(deadline - self.monotonic() + _ROUNDING_SECONDS, 0)
        if isinstance(self._base, VirtualClock):
            await self._base.advance(seconds)
        else:
            self._skipped += seconds
        self._fire()

    def cancel_alarm(self) -> None:
        """Cancel the one timer that this clock holds on its base clock."""
        if self._alarm is not None:
            self._alarm.cancel()

    def _fire(self) -> None:
        now = self.monotonic() + _ROUNDING_SECONDS / 2
        while self.next_deadline() <= now:
            heapq.heappop(self._timers)[2].set_result(None)
        self._set_alarm()

    def _set_alarm(self) -> None:
        self.cancel_alarm()
        if (deadline := self.next_deadline()) < math.inf:
            self._alarm = call_later(self._base, deadline - self.monotonic(), self._fire)


class _WallClock(SystemClock, SkippingClock):
    def __init__(self, clock: Clock) -> None:
        self.now = clock.now

    def for_polling(self) -> Clock:
        return self


class _PollingClock(SkippingClock):
    """The clock of one polling loop. In a skip, its first rounds are on time and later ones ever further apart.

    No round is postponed beyond the end of the skip.
    """

    def __init__(self, clock: SimulationClock) -> None:
        self._clock = clock
        self._skip_end = -math.inf
        self._rounds = 0

    def now(self) -> float:
        return self._clock.now()

    def monotonic(self) -> float:
        return self._clock.monotonic()

    async def sleep(self, seconds: float) -> None:
        if self._skip_end != self._clock.skip_end:
            self._skip_end, self._rounds = self._clock.skip_end, 0
        left = self._skip_end - self.monotonic()
        if not 0 < seconds < left:
            await self._clock.sleep(seconds)
            return
        await self._clock.sleep(min(seconds * _POLL_GROWTH ** max(self._rounds - _EXACT_POLLS, 0), left))
        if seconds > BRIEF_SECONDS / 2:
            self._rounds += 1

    def for_polling(self) -> Clock:
        return _PollingClock(self._clock)
