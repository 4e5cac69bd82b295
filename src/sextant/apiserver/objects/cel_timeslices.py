"""Time-sliced evaluation of expensive CEL, so that the server can handle other requests in between.

The thread is used only as a suspendable stack. The event loop is paused while it runs, so no locks are needed.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from queue import SimpleQueue
from typing import TypeVar

from sextant.apimachinery.cel.evaluation import AFTER_SLICE

Result = TypeVar("Result")


class _Abandoned(BaseException):
    """Raised to abort a CEL evaluation that outlasts its first time slice, so that it can be restarted in slices.

    The evaluator's error handlers do not catch it.
    """


async def run_in_slices(work: Callable[[], Result]) -> Result:
    """Run ``work``, a function that evaluates CEL, yielding to the event loop every few milliseconds.

    ``work`` must be safe to start twice, because the first attempt is aborted after one slice.
    """
    token = AFTER_SLICE.set(_abandon)
    try:
        with suppress(_Abandoned):
            return work()
    finally:
        AFTER_SLICE.reset(token)
    return await _in_slices(work)


def _abandon() -> None:
    raise _Abandoned


async def _in_slices(work: Callable[[], Result]) -> Result:
    has_more: SimpleQueue[bool] = SimpleQueue()
    may_go_on: SimpleQueue[bool] = SimpleQueue()
    loop = asyncio.get_running_loop()

    def pause() -> None:
        has_more.put(item=True)
        if not may_go_on.get():
            _abandon()

    def run() -> Result:
        AFTER_SLICE.set(pause)
        asyncio._set_running_loop(loop)  # noqa: SLF001 - `authorizer` runs code that expects its loop
        try:
            return work()
        finally:
            asyncio._set_running_loop(None)  # noqa: SLF001
            has_more.put(item=False)

    with ThreadPoolExecutor(1, "cel") as thread:
        outcome = thread.submit(run)
        try:
            while has_more.get():
                await asyncio.sleep(0)  # noqa: TID251 - no time passes
                may_go_on.put(item=True)
        finally:
            may_go_on.put(item=False)
    return outcome.result()
