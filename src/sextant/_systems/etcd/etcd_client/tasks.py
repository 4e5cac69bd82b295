"""Background tasks of the client, which outlive the call that started them."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

_UNFINISHED: set[asyncio.Task[Any]] = set()


class Spawn(Protocol):
    """Starts a task that is cancelled when the client closes."""

    def __call__(self, coro: Coroutine[Any, Any, None], *, name: str) -> None: ...


async def finish[R](work: Coroutine[Any, Any, R], undo: Callable[[], Coroutine[Any, Any, None]] | None = None) -> R:
    """Await ``work`` and return its result. If the caller is cancelled, ``work`` still runs to its end.

    This matters because other clients may be waiting for a lock that ``work`` releases. After a cancellation, ``undo``,
    if given, is run to release whatever ``work`` acquired.
    """
    task = _begin(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        if undo is not None:
            _begin(_undo(task, undo))
        raise


async def _undo(task: asyncio.Task[Any], undo: Callable[[], Coroutine[Any, Any, None]]) -> None:
    await asyncio.wait([task])
    if not task.cancelled() and task.exception() is None:
        await undo()


def _begin[R](work: Coroutine[Any, Any, R]) -> asyncio.Task[R]:
    task = asyncio.get_running_loop().create_task(work)
    _UNFINISHED.add(task)
    task.add_done_callback(_UNFINISHED.discard)
    return task
