"""Releasing memory to the OS. An idle process otherwise neither collects cycles nor trims the malloc heap."""

import ctypes
import gc
import logging
import os
import sys
from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every

logger = logging.getLogger("sextant.foundation.memory")

LOOK_SECONDS: Final = 30.0
QUIET_SHARE: Final = 0.1
"""A process counts as idle below this fraction of one CPU."""
COLLECTING_SHARE: Final = 0.003
"""The maximum fraction of time spent in full collections, whose pauses grow with the heap."""
WORK_PER_COLLECTION: Final = 20
"""Garbage comes from work, so a full collection waits for other work of so many times the last one's cost."""

_LIBC: Final = None if sys.platform == "win32" else ctypes.CDLL(None)
# only glibc has it
_TRIM: Final[Callable[[int], int] | None] = getattr(_LIBC, "malloc_trim", None)
_M_ARENA_MAX: Final = -8


def give_back() -> None:
    """Collect garbage and release free heap memory to the OS."""
    gc.collect()
    trim_heap()


def share_malloc_arena() -> None:
    """Make the threads that start from now on use glibc's existing arenas, unless ``MALLOC_ARENA_MAX`` is set.

    Otherwise each thread gets an arena that grows to its largest job, and whose top ``trim_heap`` cannot release.
    """
    if _TRIM is not None and "MALLOC_ARENA_MAX" not in os.environ:
        ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def trim_heap() -> None:
    """Release the free memory of the malloc heap to the OS."""
    if _TRIM is not None:
        _TRIM(0)


def _processor_seconds() -> float:
    times = os.times()
    return times.user + times.system


async def give_back_when_quiet(clock: Clock, used: Callable[[], float] = _processor_seconds) -> None:
    """Release memory whenever the process is idle, until cancelled. ``used`` returns the CPU seconds consumed."""
    due, due_after_work = clock.monotonic(), 0.0
    before = used()
    async for attempt in every(LOOK_SECONDS, "release of memory", clock, logger):
        with attempt:
            if (began := used()) - before < QUIET_SHARE * LOOK_SECONDS:
                if clock.monotonic() >= due and began >= due_after_work:
                    gc.collect()
                    cost = used() - began
                    due, due_after_work = (
                        clock.monotonic() + cost / COLLECTING_SHARE,
                        began + cost * WORK_PER_COLLECTION,
                    )
                # cheap, and caches let go of their objects minutes after a collection
                trim_heap()
        before = used()
