"""Debouncing of configuration changes, so that a burst of them causes one push."""

import asyncio
from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.clock import Clock

GATHER_SECONDS: Final = 0.02
"""How long every push waits for further changes."""
QUIET_SECONDS: Final = 0.1
"""The debounce period: how long no change must arrive before the push."""
LONGEST_SECONDS: Final = 1.0
"""The longest delay of a push while changes keep arriving."""


async def debounce(pending: asyncio.Event, clock: Clock, is_urgent: Callable[[], bool]) -> None:
    """Wait until a burst of configuration changes has ended. Each change sets the event ``pending``.

    Returns, with the event cleared, after a debounce period without changes, once ``is_urgent()`` is true, or after
    ``LONGEST_SECONDS``.
    """
    deadline = clock.monotonic() + LONGEST_SECONDS
    await clock.sleep(GATHER_SECONDS)
    while pending.is_set() and not is_urgent() and clock.monotonic() < deadline:
        pending.clear()
        await clock.sleep(QUIET_SECONDS)
    pending.clear()
