"""Waiting, in an event loop, for something to become true."""

import inspect

from sextant._shared.foundation.clock import SystemClock


async def becomes(probe, wanted=True, seconds=40, pause=0.02):
    """Call ``probe``, plain or async, until it gives ``wanted``."""
    clock = SystemClock()
    deadline = clock.monotonic() + seconds
    while True:
        found = probe()
        found = await found if inspect.isawaitable(found) else found
        if found == wanted:
            return
        assert clock.monotonic() < deadline, f"still {found!r}, not {wanted!r}"
        await clock.sleep(pause)


async def until(condition, seconds=40):
    """Call the plain function ``condition`` until it gives something true."""
    await becomes(lambda: bool(condition()), seconds=seconds, pause=0.005)


async def delivered():
    """Let a server of this loop read what was sent to it.

    It counts turns, so a stalled process does not cut it short.
    """
    for _ in range(100):
        await SystemClock().sleep(0.001)
