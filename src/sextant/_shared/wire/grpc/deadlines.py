"""The deadlines of many gRPC calls, driven by a single event loop timer."""

import asyncio
import heapq
import math
from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.clock import Clock, Timer, call_later

RESOLUTION: Final = 0.005
"""The maximum delay with which a deadline fires, in seconds."""

_NEAR_SLOTS: Final = 2000
"""The number of timer slots ahead of the next due one in which empty slots are kept, since they are soon reused."""

type Callback = Callable[[], None]


class Deadlines:
    """Deadline callbacks that share one timer. Each fires once unless removed; adding and removing are O(1)."""

    def __init__(self, loop: asyncio.AbstractEventLoop, clock: Clock) -> None:
        del loop  # timers are set on the running one
        self._clock = clock
        self._slots: dict[int, dict[Callback, None]] = {}
        self._order: list[int] = []
        self._timer: Timer | None = None
        self._armed: float = math.inf

    def add(self, when: float, callback: Callback) -> int:
        """Schedule ``callback`` for the time ``when``; return a handle for ``remove``."""
        slot = math.ceil(when / RESOLUTION)
        entries = self._slots.get(slot)
        if entries is None:
            entries = self._slots[slot] = {}
            heapq.heappush(self._order, slot)
            if slot < self._armed:
                self._arm(slot)
        entries[callback] = None
        return slot

    def remove(self, slot: int, callback: Callback) -> None:
        entries = self._slots.get(slot)
        if entries is not None:
            entries.pop(callback, None)
            if not entries and slot - self._order[0] > _NEAR_SLOTS:
                self._forget(slot)

    def _forget(self, slot: int) -> None:
        """Drop an empty slot. Stale entries in the slot order are purged once they are the majority."""
        del self._slots[slot]
        if len(self._order) > 2 * len(self._slots) + _NEAR_SLOTS:
            self._order = list(self._slots)
            heapq.heapify(self._order)

    def _arm(self, slot: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._armed = float(slot)
        self._timer = call_later(self._clock, slot * RESOLUTION - self._clock.monotonic(), self._fire)

    def _fire(self) -> None:
        self._timer, self._armed = None, math.inf
        now = self._clock.monotonic()
        while self._order and self._order[0] * RESOLUTION <= now:
            for callback in self._slots.pop(heapq.heappop(self._order), ()):
                callback()
        if self._order and self._armed == math.inf:
            self._arm(self._order[0])
