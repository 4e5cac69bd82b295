"""Slow-start batching of API writes."""

import asyncio
from collections.abc import Awaitable, Callable


async def slow_start(
    count: int, action: Callable[[int], Awaitable[None]], initial: int = 1
) -> tuple[int, Exception | None]:
    """Run ``action(0) … action(count - 1)`` in batches of 1, 2, 4 … and stop after a batch with a failure.

    Returns the number of successes and the first failure. This avoids many doomed requests when, for example, a quota
    rejects them all.
    """
    done = 0
    size = min(count, initial)
    succeeded = 0
    while size > 0:
        results = await asyncio.gather(*(action(number) for number in range(done, done + size)), return_exceptions=True)
        failures = [result for result in results if isinstance(result, BaseException)]
        succeeded += size - len(failures)
        for failure in failures:
            if not isinstance(failure, Exception):
                raise failure
            return succeeded, failure
        done += size
        size = min(count - done, size * 2)
    return succeeded, None
