"""How a receiver that saves its position stops between two records."""

import asyncio
from collections.abc import Iterable
from contextlib import AsyncExitStack
from typing import Final

from sextant._shared.foundation.clock import SystemClock, timeout
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._systems.collector.component import Settings

_STOP_SECONDS: Final = 2.0


async def cancel_between_deliveries(tasks: TaskSet, deliveries: Iterable[asyncio.Lock], settings: Settings) -> None:
    """Cancel ``tasks``, which hold one of ``deliveries`` while a record is in the pipeline. Wait a while for those.

    A record whose delivery is cancelled is read again at the next start, though a processor with state passes it on.
    """
    async with AsyncExitStack() as held:
        try:
            async with timeout(SystemClock(), _STOP_SECONDS):
                for delivering in deliveries:
                    await held.enter_async_context(delivering)
        except TimeoutError:
            settings.logger.warning(
                "Stopping with a record that the pipeline has not taken within %g s: it may be sent twice",
                _STOP_SECONDS,
            )
        await tasks.cancel()
