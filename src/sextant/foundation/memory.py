"""Returning memory to the system. By itself a quiet process neither collects its cycles nor shrinks the C library's heap."""

import ctypes
import gc
import os
from collections.abc import Callable
from typing import Final

from sextant.foundation.clock import Clock

LOOK_SECONDS: Final = 30.0
QUIET_SHARE: Final = 0.1
"""A process that uses less of one processor is quiet."""
COLLECTING_SHARE: Final = 0.003
"""A collection stops everything for a time that grows with the heap: all of them take at most this share of the time."""

# musl has none
_TRIM: Final[Callable[[int], int] | None] = getattr(ctypes.CDLL(None), "malloc_trim", None)


def give_back() -> None:
    """Collect garbage and return what is free to the system."""
    gc.collect()
    _trim()


def _trim() -> None:
    if _TRIM is not None:
        _TRIM(0)


def _processor_seconds() -> float:
    times = os.times()
    return times.user + times.system


async def give_back_when_quiet(clock: Clock, used: Callable[[], float] = _processor_seconds) -> None:
    """Run until cancelled. ``used`` tells the processor seconds spent so far."""
    due = clock.monotonic()
    while True:
        before = used()
        await clock.sleep(LOOK_SECONDS)
        if (began := used()) - before >= QUIET_SHARE * LOOK_SECONDS:
            continue
        if clock.monotonic() >= due:
            gc.collect()
            due = clock.monotonic() + (used() - began) / COLLECTING_SHARE
        # cheap, and caches let go of their objects minutes after a collection
        _trim()
