"""Long work in steps, between which others get their turn."""

from typing import Final

from sextant.foundation.clock import Clock

# How long one request may keep all others waiting.
TURN_SECONDS: Final = 0.01


class Turns:
    """``await turns.next()`` between the steps of a loop: it gives the event loop back where this turn has been long enough."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._began = clock.monotonic()

    async def next(self) -> None:
        if self._clock.monotonic() - self._began >= TURN_SECONDS:
            await self._clock.sleep(0)
            self._began = self._clock.monotonic()
