"""Leases for objects with a TTL. Objects written within a minute share one, since each lease costs a write."""

from sextant._shared.foundation.clock import Clock
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend

_REUSE_SECONDS = 60
_REUSE_FRACTION = 0.05


class LeasePool:
    """Hands out leases that last at least ``ttl_seconds``, and at most 5% or a minute longer."""

    def __init__(self, engine: Backend, clock: Clock, ttl_seconds: int) -> None:
        self._engine = engine
        self._clock = clock
        self._ttl_seconds = ttl_seconds
        self._reuse_seconds = min(_REUSE_SECONDS, int(ttl_seconds * _REUSE_FRACTION))
        self._lease = 0
        self._fresh_until = float("-inf")

    async def lease(self) -> int:
        if self._clock.monotonic() >= self._fresh_until:
            granted = await self._engine.lease_grant(self._ttl_seconds + self._reuse_seconds)
            self._lease = granted.id
            self._fresh_until = self._clock.monotonic() + self._reuse_seconds
        return self._lease
