"""The server's seats, shared out among priority levels. A request takes one.

A level always gets its nominal share, and borrows what others may lend and do not use. Within a level each flow is dealt a
hand of queues and joins the shortest; queues are served in turn, so a flood delays little else than itself.
"""

import asyncio
import math
import random
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field

from sextant.foundation.clock import Clock, timeout
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject

WAIT_SECONDS = 15.0


class RejectedError(SextantError):
    """Its text is the reason as the metrics name it."""


@dataclass(slots=True)
class Level:
    """``reserved`` seats are never lent. ``queues`` holds only those with waiters, the next to be served first."""

    nominal: float = math.inf
    reserved: int = 0
    ceiling: float = math.inf
    queuing: JSONObject | None = None
    taken: int = 0
    queues: dict[int, deque[asyncio.Future[None]]] = field(default_factory=dict)


class Seats:
    def __init__(self, total: int, clock: Clock) -> None:
        self.levels: dict[str, Level] = {}
        self._total = total
        self._clock = clock

    def configure(self, specs: Mapping[str, JSONObject]) -> None:
        """Take the specs of all PriorityLevelConfigurations; requests keep their seats and their places."""
        parts = {name: spec.get("limited") or spec.get("exempt") or {} for name, spec in specs.items()}
        shares = sum(part.get("nominalConcurrencyShares", 0) for part in parts.values()) or 1
        self.levels = {name: self.levels.get(name) or Level() for name in specs}
        for name, level in self.levels.items():
            part = parts[name]
            nominal = math.ceil(self._total * part.get("nominalConcurrencyShares", 0) / shares)
            borrowing = part.get("borrowingLimitPercent")
            level.nominal = math.inf if specs[name].get("type") == "Exempt" else nominal
            level.reserved = nominal - round(nominal * part.get("lendablePercent", 0) / 100)
            level.ceiling = math.inf if borrowing is None else nominal + round(nominal * borrowing / 100)
            level.queuing = (part.get("limitResponse") or {}).get("queuing")
        self._dispatch(*self.levels.values())

    async def take(self, level: Level, flow: str) -> None:
        """Return with a seat, which the caller must ``release``.

        Raises:
            RejectedError: there is none, and no place in a queue or no more time.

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

    def release(self, level: Level) -> None:
        level.taken -= 1
        self._dispatch(level, *self.levels.values())

    async def _wait(self, level: Level, number: int) -> None:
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

    def _has_room(self, level: Level) -> bool:
        if level.taken < level.nominal:
            return True
        return (
            level.taken < level.ceiling
            and sum(max(level.taken, level.reserved) for level in self.levels.values()) < self._total
        )

    def _dispatch(self, *levels: Level) -> None:
        for level in levels:
            while level.queues and self._has_room(level):
                number = next(iter(level.queues))
                queue = level.queues.pop(number)
                level.taken += 1
                queue.popleft().set_result(None)
                if queue:
                    level.queues[number] = queue
