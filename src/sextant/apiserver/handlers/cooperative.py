"""Cooperative yielding to the event loop during long computations."""

from typing import Final

from sextant.foundation.clock import Clock

# How long one request may keep all others waiting.
TURN_SECONDS: Final = 0.01


class TimeSlice:
    """A time slice. ``await turns.next()`` in a loop yields to the event loop once the slice is used up."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._began = clock.monotonic()

    async def next(self) -> None:
        if self._clock.monotonic() - self._began >= TURN_SECONDS:
            await self._clock.sleep(0)
            self._began = self._clock.monotonic()
