"""Runs plain (not async) reconcile functions in a thread, so that they may block."""

import asyncio
import inspect
import threading
from collections.abc import Callable
from typing import Any


async def call(function: Callable[[Any, Any], Any], obj: Any, context: Any) -> Any:
    """Call a reconcile or cleanup function and return its result. A non-async function runs in a thread."""
    if inspect.iscoroutinefunction(function):
        return await function(obj, context)
    result = await asyncio.to_thread(
        function, obj, _Blocking(context, asyncio.get_running_loop(), threading.get_ident())
    )
    return await result if inspect.isawaitable(result) else result  # a decorator's wrapper may hide an async function


class _Blocking:
    """A synchronous proxy for the reconcile context or its client, for use in a worker thread.

    Each method call runs on the event loop and blocks the calling thread.
    """

    def __init__(self, target: Any, loop: asyncio.AbstractEventLoop, loop_thread: int) -> None:
        vars(self).update(_target=target, _loop=loop, _loop_thread=loop_thread)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._target, name, value)

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._target, name)
        if threading.get_ident() == self._loop_thread:
            return member
        if name == "client":
            return _Blocking(member, self._loop, self._loop_thread)
        if not inspect.ismethod(member):
            return member

        async def on_loop(*arguments: Any, **keywords: Any) -> Any:
            result = member(*arguments, **keywords)
            return await result if inspect.isawaitable(result) else result

        return lambda *arguments, **keywords: asyncio.run_coroutine_threadsafe(
            on_loop(*arguments, **keywords), self._loop
        ).result()
