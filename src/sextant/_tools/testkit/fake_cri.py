"""A fake CRI runtime with scripted exit codes and injected failures and delays, for tests of node agents."""

import asyncio
from collections.abc import Callable

from sextant._shared.foundation.clock import Clock
from sextant._tools.simulation.fake_cri import CallError, FakeContainer, FakeRuntime, FakeSandbox

__all__ = ["CallError", "FakeContainer", "FakeRuntime", "FakeSandbox", "settle"]


async def settle(condition: Callable[[], bool], clock: Clock, seconds: float = 10.0) -> None:
    """Wait until ``condition`` holds.

    Raises:
        TimeoutError: it does not within ``seconds``.

    """
    async with asyncio.timeout(seconds):
        while not condition():
            await clock.sleep(0.01)
