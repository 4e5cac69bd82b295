"""Runs plain (not async) reconcile functions in a thread, so that they may block."""

import asyncio
import inspect
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from sextant._shared.foundation.concurrency.threads import in_daemon_thread


async def call(function: Callable[..., Any], *arguments: Any, is_long_running: bool = False) -> Any:
    """Call a function of the operator and return its result. The last argument is a context or a client.

    A non-async function runs in a thread: of the loop's pool, or of its own if it ``is_long_running``.
    """
    if inspect.iscoroutinefunction(function):
        return await function(*arguments)
    loop = asyncio.get_running_loop()
    work = partial(
        function, *arguments[:-1], *(_Blocking(last, loop, threading.get_ident()) for last in arguments[-1:])
    )
    result = await (in_daemon_thread(work) if is_long_running else asyncio.to_thread(work))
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
