"""Time slices: how work that grows with the data shares the event loop with small requests.

Work starts with one free slice, so small work never yields. What outlasts it is *bulk work*, and waits for each further
slice in the one FIFO queue of its loop. So a hundred bulk jobs delay a small request no more than one does.

A small request needs many iterations of the loop (TLS, HTTP/2, its handler, the store). To spare it a slice in each,
the head of the queue first *gives way*: it yields until the loop has nothing else to do. Bulk work cannot starve, since
giving way is limited, and a loop that was busy for long grants a longer slice.

Giving way takes no timer. The head of the queue is always runnable, so a simulated cluster does not look idle.

Synchronous code takes part through ``run_in_slices``, which keeps a suspended function on a thread. Either the loop or
one such thread runs, never both. That needs no locks, and has one rule: **no checkpoint under a thread lock**. Whoever
wants the lock next would block the loop, which alone can resume the holder. ``tests/architecture`` looks for such
checkpoints. Those within a ``cached_property`` do not suspend, or another job would compute the same value again.

Jobs beyond ``MAX_THREADS`` wait for a thread, in order. They cannot deadlock: a job that has a thread is synchronous,
so it never waits for another job, only for its next slice.
"""

import asyncio
import contextvars
import heapq
import inspect
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cached_property
from itertools import chain, islice
from queue import SimpleQueue
from time import perf_counter
from typing import Any, Final
from weakref import WeakValueDictionary

from sextant._shared.foundation.clock import Clock

SLICE_SECONDS: Final = 0.001
LONG_SLICE_SECONDS: Final = 0.005
"""For ``run_in_slices`` where throughput matters more than latency: each slice costs two switches of threads."""
CHEAP_ITEMS: Final = 512
"""How many items lie between two checkpoints if each takes a microsecond or less."""
MAX_THREADS: Final = 32
"""How many functions one loop keeps suspended, besides those of ``urgent`` tasks."""
_SORTED_AT_ONCE: Final = 2000
_MAX_SLICE_SECONDS: Final = 0.01
_BUSY_SLICE_RATIO: Final = 0.5
"""On a busy loop, the length of a slice relative to the time that other work took before it."""

_GIVE_WAY_SECONDS: Final = 0.002
_GIVE_WAY_ITERATIONS: Final = 24
_IDLE_ITERATION_SECONDS: Final = 0.00004
"""Event loops do not tell whether anything else is ready, but an iteration this short has run next to nothing."""
_IDLE_ITERATIONS: Final = 3
"""So many short iterations in a row mean an idle loop. A single one may have passed a result on to a task."""

# A lock wakes its waiters in order. It exists only while it has some.
_QUEUES: Final[WeakValueDictionary[asyncio.AbstractEventLoop, asyncio.Lock]] = WeakValueDictionary()
_FREE_THREADS: Final[WeakValueDictionary[asyncio.AbstractEventLoop, asyncio.Semaphore]] = WeakValueDictionary()
_URGENT_TASKS: Final[list[object]] = []


@contextmanager
def urgent() -> Iterator[None]:
    """Let the current task skip the queues for slices and threads, though it still gives way.

    This is for work that small requests wait for. In the queue, it would make them wait for all bulk jobs.
    """
    task = asyncio.current_task()
    _URGENT_TASKS.append(task)
    try:
        yield
    finally:
        _URGENT_TASKS.remove(task)


class TimeSlice:
    """The time for which one job may keep the event loop. Await ``next()`` between its steps.

    Time spent awaiting something else counts too, so create it where the computation starts. It is real time, unless
    a ``clock`` is given: on a virtual one a slice never ends, which keeps the order of events reproducible.
    """

    __slots__ = ("_end", "_now", "_seconds")

    def __init__(self, clock: Clock | None = None, *, seconds: float = SLICE_SECONDS) -> None:
        self._now: Callable[[], float] = perf_counter if clock is None else clock.monotonic
        self._seconds = seconds
        self._end = self._now() + seconds

    def is_used_up(self) -> bool:
        return self._now() >= self._end

    async def next(self) -> None:
        """Wait for a new slice if this one is used up."""
        if self._now() >= self._end:
            await self.wait()

    async def wait(self) -> None:
        """Wait for a new slice in any case. Work that is known to be large starts with this."""
        if asyncio.current_task() in _URGENT_TASKS:
            busy_seconds = await self._give_way()
        else:
            queue = _QUEUES.setdefault(asyncio.get_running_loop(), asyncio.Lock())
            async with queue:
                busy_seconds = await self._give_way()
        earned_seconds = min(busy_seconds * _BUSY_SLICE_RATIO, _MAX_SLICE_SECONDS)
        self._end = self._now() + max(earned_seconds, self._seconds)

    async def _give_way(self) -> float:
        """Yield until the loop is idle or has had its share, and return the seconds that this took."""
        began = now = self._now()
        idle_iterations = 0
        for _ in range(_GIVE_WAY_ITERATIONS):
            before = now
            await asyncio.sleep(0)  # noqa: TID251 - yields to the loop, waits for no time
            now = self._now()
            idle_iterations = idle_iterations + 1 if now - before < _IDLE_ITERATION_SECONDS else 0
            if idle_iterations == _IDLE_ITERATIONS or now - began >= _GIVE_WAY_SECONDS:
                break
        return now - began


class _Abandoned(BaseException):
    """Unwinds a function from a checkpoint, past its handlers of ``Exception``."""


class _ThreadState(threading.local):
    job: tuple[TimeSlice, Callable[[], None]] | None = None
    """Within ``run_in_slices``: the slice, and what a checkpoint calls once it is used up."""


_THREAD: Final = _ThreadState()
_CACHED_PROPERTY_CODE: Final = cached_property.__get__.__code__


def checkpoint() -> None:
    """Mark a place where ``run_in_slices`` may suspend or abandon its function. Elsewhere it does nothing."""
    if (job := _THREAD.job) is not None:
        piece, interrupt = job
        if piece.is_used_up():
            interrupt()


def with_checkpoints[T](items: Iterable[T], every: int = 1) -> Iterable[T]:
    """Iterate with a checkpoint after ``every`` so many items. Outside ``run_in_slices``, an item costs no more."""
    if _THREAD.job is None:
        return items
    return _singly(items) if every == 1 else chain.from_iterable(_in_batches(iter(items), every))


def _singly[T](items: Iterable[T]) -> Iterator[T]:
    for item in items:
        yield item
        checkpoint()


def _in_batches[T](items: Iterator[T], size: int) -> Iterator[Iterable[T]]:
    for first in items:
        yield (first,)
        yield islice(items, size - 1)
        checkpoint()


def sorted_with_checkpoints[T](
    items: list[T], key: Callable[[T], Any], *, reverse: bool = False, limit: int | None = None
) -> list[T]:
    """Return ``sorted(...)[:limit]``. Within ``run_in_slices``, a long list is sorted in runs, which are merged."""
    if len(items) <= _SORTED_AT_ONCE or _THREAD.job is None:
        return sorted(items, key=key, reverse=reverse)[:limit]
    starts = with_checkpoints(range(0, len(items), _SORTED_AT_ONCE))
    runs = [iter(sorted(items[start : start + _SORTED_AT_ONCE], key=key, reverse=reverse)[:limit]) for start in starts]
    merged = heapq.merge(*runs, key=key, reverse=reverse)
    return list(with_checkpoints(islice(merged, limit), CHEAP_ITEMS))


async def run_in_slices[T](
    function: Callable[[], T],
    *,
    is_repeatable: bool = False,
    seconds: float = SLICE_SECONDS,
    clock: Clock | None = None,
) -> T:
    """Run a synchronous function that calls ``checkpoint()``, and let other tasks run at those calls.

    A thread serves as a stack that can be suspended. The loop stands still while it runs, so no locks are needed,
    and none may be held at a checkpoint. To spare small work the thread, a function that ``is_repeatable`` is first
    called directly, and **started again** if it outlasts one slice.

    Cancellation unwinds the function from its checkpoint. ``clock`` is as for a ``TimeSlice``.
    Keep users' code out of it: what that holds, such as an SQLite connection, may be bound to its thread.
    """
    piece = TimeSlice(clock, seconds=seconds)
    if is_repeatable:
        outer = _THREAD.job
        _THREAD.job = (TimeSlice(clock), _abandon)
        try:
            return function()
        except _Abandoned:
            pass
        finally:
            _THREAD.job = outer
    threads = _free_threads()
    needs_new_slice = is_repeatable or threads.locked()
    async with threads:
        if needs_new_slice:
            await piece.wait()
        return await _run_suspendable(function, piece)


def _free_threads() -> asyncio.Semaphore:
    if asyncio.current_task() in _URGENT_TASKS:
        return asyncio.Semaphore()  # one of its own
    return _FREE_THREADS.setdefault(asyncio.get_running_loop(), asyncio.Semaphore(MAX_THREADS))


def _is_in_cached_property() -> bool:
    frame = inspect.currentframe()
    while frame is not None and frame.f_code is not _CACHED_PROPERTY_CODE:
        frame = frame.f_back
    return frame is not None


def _abandon() -> None:
    raise _Abandoned


async def _run_suspendable[T](function: Callable[[], T], piece: TimeSlice) -> T:
    has_more: SimpleQueue[bool] = SimpleQueue()
    may_go_on: SimpleQueue[bool] = SimpleQueue()
    loop = asyncio.get_running_loop()

    def suspend() -> None:
        if _is_in_cached_property():
            return
        has_more.put(item=True)
        if not may_go_on.get():
            _THREAD.job = None  # its clean-up may pass further checkpoints
            _abandon()

    def run() -> T:
        _THREAD.job = (piece, suspend)
        asyncio._set_running_loop(loop)  # noqa: SLF001 - the function may expect its loop
        try:
            return function()
        finally:
            asyncio._set_running_loop(None)  # noqa: SLF001
            has_more.put(item=False)

    with ThreadPoolExecutor(1, "timeslices") as thread:
        outcome = thread.submit(contextvars.copy_context().run, run)
        try:
            while has_more.get():
                await piece.wait()
                may_go_on.put(item=True)
        finally:
            may_go_on.put(item=False)
    return outcome.result()
