"""Task groups and timeouts that count a task's cancellations rightly on every supported Python.

asyncio counts the requests to cancel a task. Whoever cancels a task for its own purpose takes the request back, and
treats any that remain as coming from outside. Two faults of older Pythons upset the count:

- Before 3.13, a task group leaves its request behind if a child fails after the ``async with`` block's body has ended.
- Before 3.11.3, a timeout takes a request that is older than itself for a new one. It then raises ``CancelledError`` in
  place of ``TimeoutError``, for example in the clean-up of a cancelled task.

On newer Pythons these names are asyncio's own.
"""

import asyncio
import sys
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

__all__ = ["TaskGroup", "timeout", "timeout_at"]


class _CountingTaskGroup(asyncio.TaskGroup):
    _parent_cancel_requested: bool
    _parent_task: asyncio.Task[Any]

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        was_requested_in_body = self._parent_cancel_requested  # asyncio takes that request back itself
        parent = self._parent_task  # later releases of Python 3.12 clear the attribute on exit
        try:
            await super().__aexit__(kind, error, traceback)
        finally:
            if self._parent_cancel_requested and not was_requested_in_body:
                parent.uncancel()


class _CountingTimeout(asyncio.Timeout):  # type: ignore[misc]  # final only for type checkers
    _task: asyncio.Task[Any]

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        self._earlier_requests = self._task.cancelling()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await super().__aexit__(kind, error, traceback)
        if self.expired() and kind is asyncio.CancelledError and self._task.cancelling() <= self._earlier_requests:
            raise TimeoutError from error


def _counting_timeout(delay: float | None) -> asyncio.Timeout:
    return _CountingTimeout(None if delay is None else asyncio.get_running_loop().time() + delay)


if TYPE_CHECKING or sys.version_info >= (3, 13):
    from asyncio import TaskGroup
else:
    TaskGroup = _CountingTaskGroup

if TYPE_CHECKING or sys.version_info >= (3, 11, 3):
    from asyncio import timeout, timeout_at
else:
    timeout = _counting_timeout
    timeout_at = _CountingTimeout
