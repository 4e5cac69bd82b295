"""Runs plain (not async) reconcile functions in a thread, so that they may block."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from sextant._shared.foundation.concurrency.threads import in_daemon_thread


async def call(
    function: Callable[..., Any],
    *arguments: Any,
    is_long_running: bool = False,
    on_thread: Callable[[asyncio.Future[Any]], None] = lambda _thread: None,
) -> Any:
    """Call a function of the operator and return its result. The last argument is a context or a client.

    A non-async function runs in a thread of the loop's pool. One that ``is_long_running`` has a thread of its own,
    whose future ``on_thread`` is given. If that call is cancelled, the last argument's methods raise
    ``CancelledError`` in the thread.
    """
    if inspect.iscoroutinefunction(function):
        return await function(*arguments)
    caller = _Caller(asyncio.get_running_loop(), threading.get_ident())
    work = partial(function, *arguments[:-1], *(_Blocking(last, caller) for last in arguments[-1:]))
    if is_long_running:
        thread = in_daemon_thread(partial(contextvars.copy_context().run, work))
        on_thread(thread)
        result = await _outcome(thread, caller)
    else:
        result = await asyncio.to_thread(work)
    return await result if inspect.isawaitable(result) else result  # a decorator's wrapper may hide an async function


async def _outcome(thread: asyncio.Future[Any], caller: _Caller) -> Any:
    """Wait for a thread. Its future is never cancelled, so that it tells when the thread has ended."""
    try:
        await asyncio.wait([thread])
    except asyncio.CancelledError:
        caller.is_cancelled = True
        thread.add_done_callback(asyncio.Future.exception)  # nobody is left to take its outcome
        raise
    return thread.result()


@dataclass(slots=True)
class _Caller:
    """The task that waits for a thread."""

    loop: asyncio.AbstractEventLoop
    thread_id: int
    is_cancelled: bool = False


class _Blocking:
    """A synchronous proxy for the reconcile context or its client, for use in a worker thread.

    Each method call runs on the event loop and blocks the calling thread.
    """

    def __init__(self, target: Any, caller: _Caller) -> None:
        vars(self).update(_target=target, _caller=caller)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._target, name, value)

    def __getattr__(self, name: str) -> Any:
        member, caller = getattr(self._target, name), self._caller
        if threading.get_ident() == caller.thread_id:
            return member
        if name == "client":
            return _Blocking(member, caller)
        if not inspect.ismethod(member):
            return member

        async def on_loop(*arguments: Any, **keywords: Any) -> Any:
            result = member(*arguments, **keywords)
            return await result if inspect.isawaitable(result) else result

        def in_thread(*arguments: Any, **keywords: Any) -> Any:
            if caller.is_cancelled:
                raise asyncio.CancelledError
            return asyncio.run_coroutine_threadsafe(on_loop(*arguments, **keywords), caller.loop).result()

        return in_thread
