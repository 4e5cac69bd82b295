"""Polling that cannot run out of time unnoticed."""

from sextant._shared.foundation.clock import Clock


class Patience:
    """The time that a polling loop may take, counted from now."""

    def __init__(self, clock: Clock, seconds: float, interval: float = 0.1) -> None:
        self._clock = clock
        self._deadline = clock.monotonic() + seconds
        self._interval = interval

    async def sleep_or_raise(self, failure: Exception) -> None:
        """Sleep until the next attempt, or raise ``failure`` if the time is up."""
        if self._clock.monotonic() >= self._deadline:
            raise failure
        await self._clock.sleep(self._interval)
