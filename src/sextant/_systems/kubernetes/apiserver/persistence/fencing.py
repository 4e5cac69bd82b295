"""Fencing: keeps an invariant over many objects, such as a quota, when several API servers write to one store.

A server takes a fence by writing its key; the revision of that write is its fencing token. It then catches up with the
store and checks the invariant, and stores the object in a transaction that requires the token to be current. So no
other server's write can come between the check and the write. Nothing is reserved apart from the object itself, so a
crash leaks nothing. Concurrent writes of one server are the caller's concern. See docs/format/machines.md.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.kube.apimachinery import status
from sextant._systems.etcd.engine import Compare, CompareResult, CompareTarget, Engine, PutRequest, RangeRequest

PREFIX: Final = b"/sextant/fences/v1/"
_ATTEMPTS: Final = 32
_FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS = 0.01, 1.0


class Fence:
    """A fencing key in the store, which grants one API server at a time the right to write.

    ``token`` is the last fencing token that this server acquired, or 0 once that is known to be stale.
    """

    def __init__(self, engine: Engine, name: str, clock: Clock) -> None:
        self._engine = engine
        self._key = PREFIX + name.encode()
        self._clock = clock
        self._taking = asyncio.Lock()
        self._pause_seconds = 0.0
        self._not_before = 0.0
        self.token = 0

    async def take(self) -> int:
        """Return this server's fencing token, acquiring a new one if it has none. Concurrent writes share one token."""
        async with self._taking:
            if not self.token:
                await self._clock.sleep(max(self._not_before - self._clock.monotonic(), 0))
                self.token = (await self._engine.put(PutRequest(self._key))).revision
            return self.token

    def condition(self, token: int) -> Compare:
        return Compare(self._key, CompareTarget.MOD, CompareResult.EQUAL, token)

    async def is_current(self, token: int) -> bool:
        """Whether a fencing token is still valid.

        If not, this server backs off before acquiring a new one, so that the new holder can make progress.
        """
        if any(entry.mod_revision == token for entry in (await self._engine.range(RangeRequest(self._key))).kvs):
            return True
        if self.token == token:
            self.token = 0
            self._pause_seconds = min(max(2 * self._pause_seconds, _FIRST_PAUSE_SECONDS), _LONGEST_PAUSE_SECONDS)
            jitter = random.uniform(0.5, 1.5)  # noqa: S311 - breaks ties, guards no secret
            self._not_before = self._clock.monotonic() + self._pause_seconds * jitter
        return False

    def record_success(self) -> None:
        self._pause_seconds /= 2


@dataclass(slots=True)
class Reservation:
    """A pending write's reservation of a limited resource, such as quota or a cluster IP, guarded by a fencing token.

    ``recheck`` catches up with the store and raises StatusError if the reservation no longer holds. ``token`` is the
    fencing token acquired before the last such check, or 0.
    """

    fence: Fence
    recheck: Callable[[], Awaitable[None]]
    token: int = 0


async def write_fenced(
    reservations: Sequence[Reservation], write: Callable[[tuple[Compare, ...]], Awaitable[int | None]]
) -> int | None:
    """Run a store write on condition that the reservations' fencing tokens are current, retrying if one was stale.

    ``write`` receives the comparisons to add to its transaction. Its result is returned: the new revision, or None if
    its own condition failed.

    Raises:
        StatusError: a reservation no longer holds, or other servers kept invalidating the token (429).

    """
    if not reservations:
        return await write(())
    for _ in range(_ATTEMPTS):
        for reservation in reservations:
            if (token := await reservation.fence.take()) != reservation.token:
                await reservation.recheck()
                reservation.token = token
        try:
            revision = await write(tuple(held.fence.condition(held.token) for held in reservations))
        except BaseException:
            # The write may still be committed. A new token orders it before the next check, or makes it fail.
            for reservation in reservations:
                reservation.fence.token = 0
            raise
        if revision is not None:
            for reservation in reservations:
                reservation.fence.record_success()
            return revision
        if all([await held.fence.is_current(held.token) for held in reservations]):
            return None
    raise status.too_many_requests("other API servers are allocating from the same range or quota", 1)
