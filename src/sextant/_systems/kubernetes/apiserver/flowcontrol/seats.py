"""Concurrency limits (seats) per priority level. Each request occupies one seat.

A level always gets its nominal share and borrows unused lendable seats from others. Within a level, flows are
shuffle-sharded onto queues and join the shortest. Queues are served round-robin, so a flooding flow mostly delays
itself.
"""

import asyncio
import math
import random
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject

WAIT_SECONDS = 15.0


class RejectedError(SextantError):
    """A request was rejected by flow control. The message is the ``reason`` label of the metric."""


@dataclass(slots=True)
class PriorityLevel:
    """A priority level. ``reserved`` seats are never lent; ``queues`` holds the non-empty queues in serving order."""

    nominal: float = math.inf
    reserved: int = 0
    ceiling: float = math.inf
    queuing: JSONObject | None = None
    taken: int = 0
    queues: dict[int, deque[asyncio.Future[None]]] = field(default_factory=dict)


class SeatAllocator:
    def __init__(self, total: int, clock: Clock) -> None:
        self.levels: dict[str, PriorityLevel] = {}
        self._total = total
        self._clock = clock

    def configure(self, specs: Mapping[str, JSONObject]) -> None:
        """Apply the specs of all PriorityLevelConfigurations. Running and queued requests are unaffected."""
        parts = {name: spec.get("limited") or spec.get("exempt") or {} for name, spec in specs.items()}
        shares = sum(part.get("nominalConcurrencyShares", 0) for part in parts.values()) or 1
        self.levels = {name: self.levels.get(name) or PriorityLevel() for name in specs}
        for name, level in self.levels.items():
            part = parts[name]
            nominal = math.ceil(self._total * part.get("nominalConcurrencyShares", 0) / shares)
            borrowing = part.get("borrowingLimitPercent")
            level.nominal = math.inf if specs[name].get("type") == "Exempt" else nominal
            level.reserved = nominal - round(nominal * part.get("lendablePercent", 0) / 100)
            level.ceiling = math.inf if borrowing is None else nominal + round(nominal * borrowing / 100)
            level.queuing = (part.get("limitResponse") or {}).get("queuing")
        self._dispatch(*self.levels.values())

    async def take(self, level: PriorityLevel, flow: str) -> None:
        """Wait for a seat (a concurrency slot) at a priority level. The caller must ``release`` it.

        ``flow`` identifies the request's flow, and determines the queues that it may wait in.

        Raises:
            RejectedError: no seat is free, and the queue is full or the wait timed out.

        """
        if not level.queues and self._has_room(level):
            level.taken += 1
            return
        if level.queuing is None:
            raise RejectedError("concurrency-limit")
        count = max(level.queuing.get("queues", 1), 1)
        dealer = random.Random(flow)  # noqa: S311 - the same hand each time
        hand = dealer.sample(range(count), min(max(level.queuing.get("handSize", 1), 1), count))
        number = min(hand, key=lambda one: len(level.queues.get(one, ())))
        if len(level.queues.get(number, ())) >= level.queuing.get("queueLengthLimit", 0):
            raise RejectedError("queue-full")
        try:
            async with timeout(self._clock, WAIT_SECONDS):
                await self._wait(level, number)
        except TimeoutError:
            raise RejectedError("time-out") from None

    def release(self, level: PriorityLevel) -> None:
        level.taken -= 1
        self._dispatch(level, *self.levels.values())

    async def _wait(self, level: PriorityLevel, number: int) -> None:
        seated: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        level.queues.setdefault(number, deque()).append(seated)
        try:
            await asyncio.shield(seated)
        except asyncio.CancelledError:
            if seated.done():
                self.release(level)
            else:
                level.queues[number].remove(seated)
                if not level.queues[number]:
                    del level.queues[number]
            raise

    def _has_room(self, level: PriorityLevel) -> bool:
        if level.taken < level.nominal:
            return True
        return (
            level.taken < level.ceiling
            and sum(max(level.taken, level.reserved) for level in self.levels.values()) < self._total
        )

    def _dispatch(self, *levels: PriorityLevel) -> None:
        for level in levels:
            while level.queues and self._has_room(level):
                number = next(iter(level.queues))
                queue = level.queues.pop(number)
                level.taken += 1
                queue.popleft().set_result(None)
                if queue:
                    level.queues[number] = queue
