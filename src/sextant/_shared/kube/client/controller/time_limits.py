"""Calls an operator's function within its time limit.

An async function is cancelled. A thread cannot be, so it loses its context instead, and no function is called for its
object until it has ended.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from sextant._shared.foundation.clock import Clock, real_time, timeout
from sextant._shared.kube.client.controller import blocking
from sextant._shared.kube.client.controller.runner import ReconcileTimeoutError

TIMEOUT_SECONDS: Final = 600.0
_STOP_SECONDS: Final = 5.0


class TimedCalls:
    """The calls for the objects of one kind. Calls with the same key must not overlap."""

    def __init__(self, clock: Clock) -> None:
        self._clock = real_time(clock)
        self._threads: dict[str, asyncio.Future[Any]] = {}

    async def call(
        self, key: str, seconds: float | None, function: Callable[[Any, Any], Any], obj: Any, context: Any
    ) -> Any:
        """Return the result of ``function(obj, context)``.

        Raises:
            ReconcileTimeoutError: it took over ``seconds``, or the thread of an earlier call that did still runs.

        """
        if (earlier := self._threads.get(key)) is not None and not earlier.done():
            raise ReconcileTimeoutError("a call that has timed out still blocks its thread: the next one waits for it")
        try:
            async with timeout(self._clock, seconds) as deadline:
                track = partial(self._track, key)
                return await blocking.call(function, obj, context, is_long_running=True, on_thread=track)
        except TimeoutError as error:
            if not deadline.expired():
                raise
            raise ReconcileTimeoutError(
                f"the function has not ended within {seconds:g} s: return Result(after=...) in place of waiting, "
                "or give it a longer timeout"
            ) from error
        except asyncio.CancelledError:
            if thread := self._threads.get(key):  # it may finish what it does before the lease is given back
                await asyncio.wait([thread], timeout=_STOP_SECONDS)
            raise

    def _track(self, key: str, thread: asyncio.Future[Any]) -> None:
        def forget(_: object) -> None:
            if self._threads.get(key) is thread:
                del self._threads[key]

        self._threads[key] = thread
        thread.add_done_callback(forget)
