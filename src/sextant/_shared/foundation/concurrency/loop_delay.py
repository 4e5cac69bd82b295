"""Samples the event loop's delay: how late a timer fires, and so how long a request that arrived then has waited."""

import logging
import time
from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every

logger = logging.getLogger("sextant.foundation.loop_delay")

BUSY_INTERVAL_SECONDS: Final = 0.02
IDLE_INTERVAL_SECONDS: Final = 5.0
_BUSY_SHARE: Final = 0.1
"""A process counts as busy above this fraction of one CPU."""


async def sample_delay(
    clock: Clock, record: Callable[[float], None], used: Callable[[], float] = time.process_time
) -> None:
    """Record delays until cancelled, ever more rarely while the process is idle. ``used`` returns its CPU seconds."""
    interval = BUSY_INTERVAL_SECONDS

    def current_interval() -> float:
        return interval

    began, used_before = clock.monotonic(), used()
    async for attempt in every(current_interval, "event loop delay", clock, logger):
        with attempt:
            record(max(clock.monotonic() - began - interval, 0))
            is_busy = used() - used_before > _BUSY_SHARE * interval
            interval = BUSY_INTERVAL_SECONDS if is_busy else min(2 * interval, IDLE_INTERVAL_SECONDS)
        began, used_before = clock.monotonic(), used()
