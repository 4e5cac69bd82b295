"""The time slice of earlier releases, which yields through its clock. Today's is in ``foundation._timeslices``."""

from typing import Final

from sextant.foundation.clock import Clock

# How long one request may keep all others waiting.
TURN_SECONDS: Final = 0.01


class TimeSlice:
    """Limits how long a loop blocks the event loop.

    Await ``next()`` in each iteration; it yields once the time slice is used up.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._began = clock.monotonic()

    async def next(self) -> None:
        if self._clock.monotonic() - self._began >= TURN_SECONDS:
            await self._clock.sleep(0)
            self._began = self._clock.monotonic()


Turns = TimeSlice
