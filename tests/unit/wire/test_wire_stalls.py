"""The time of ``tests/support/stalls.py``, here because this folder runs on both event loops."""

import asyncio
import time

import pytest

from sextant._shared.foundation.clock import SystemClock
from tests.support.stalls import ignoring_stalls


@ignoring_stalls
async def test_a_stall_uses_up_no_limit_and_waiting_does():
    clock = SystemClock()
    before = clock.monotonic()
    async with asyncio.timeout(0.2):
        asyncio.get_running_loop().call_soon(time.sleep, 0.3)
        await clock.sleep(0.03)
    assert 0.029 < clock.monotonic() - before < 0.2
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(asyncio.Event().wait(), 0.02)
