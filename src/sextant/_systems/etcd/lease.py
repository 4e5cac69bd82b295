"""Leases and their deadlines. The caller passes the time, in seconds of a monotonic clock.

A restart resets every lease to its full TTL. A lease is usable by later queued writes as soon as it is requested, but
is listed only once the grant is durable, and until its revocation is durable.
"""

import heapq
from dataclasses import dataclass
from typing import Final

from sextant._systems.etcd.errors import Reason, RefusedError

MAX_TTL: Final = 9_000_000_000
MIN_TTL: Final = 2


@dataclass(slots=True)
class Lease:
    id: int
    ttl: int
    deadline: float
    is_durable: bool = False
    is_revoking: bool = False

    def remaining(self, now: float) -> int:
        return max(0, int(self.deadline - now))


class Lessor:
    """All leases, ordered by expiry."""

    def __init__(self, min_ttl: int = MIN_TTL) -> None:
        self._min_ttl = min_ttl
        self._leases: dict[int, Lease] = {}
        # a renewal only moves the deadline of the lease: its place here is looked at again when it comes up
        self._deadlines: list[tuple[float, int]] = []

    def __len__(self) -> int:
        return len(self._leases)

    def grant(self, lease_id: int, ttl: int, now: float) -> Lease:
        if ttl > MAX_TTL:
            raise RefusedError(Reason.LEASE_TTL_TOO_LARGE)
        if lease_id in self._leases:
            raise RefusedError(Reason.LEASE_EXISTS)
        ttl = max(ttl, self._min_ttl)
        lease = self._leases[lease_id] = Lease(lease_id, ttl, now + ttl)
        heapq.heappush(self._deadlines, (lease.deadline, lease_id))
        return lease

    def settle(self, lease_id: int, now: float) -> None:
        """Mark a lease's grant as durable, and start its TTL at the monotonic time ``now``."""
        lease = self._leases[lease_id]
        lease.is_durable = True
        lease.deadline = now + lease.ttl

    def begin_revoke(self, lease_id: int) -> Lease:
        lease = self._usable(lease_id)
        lease.is_revoking = True
        return lease

    def remove(self, lease_id: int) -> None:
        """Remove a lease whose revocation has become durable."""
        self._leases.pop(lease_id, None)

    def renew(self, lease_id: int, now: float) -> Lease:
        lease = self._usable(lease_id)
        lease.deadline = now + lease.ttl
        return lease

    def can_attach(self, lease_id: int) -> bool:
        lease = self._leases.get(lease_id)
        return lease is not None and not lease.is_revoking

    def find(self, lease_id: int) -> Lease | None:
        """Return the lease if its grant is durable and it has not been removed, else None."""
        lease = self._leases.get(lease_id)
        return lease if lease is not None and lease.is_durable else None

    def ids(self) -> list[int]:
        """Return the lease ids, ordered by expiry."""
        durable = [lease for lease in self._leases.values() if lease.is_durable]
        return [lease.id for lease in sorted(durable, key=lambda lease: (lease.deadline, lease.id))]

    def expired(self, now: float, limit: int) -> list[int]:
        """Return the ids of up to ``limit`` expired leases, earliest deadline first. Each is returned only once."""
        over: list[int] = []
        while self._deadlines and self._deadlines[0][0] <= now and len(over) < limit:
            _, lease_id = heapq.heappop(self._deadlines)
            lease = self._leases.get(lease_id)
            if lease is None or lease.is_revoking:
                continue
            if lease.deadline > now or not lease.is_durable:
                heapq.heappush(self._deadlines, (max(lease.deadline, now + 0.001), lease_id))
            else:
                over.append(lease_id)
        return over

    def extend(self, seconds: float) -> None:
        """Postpone every lease's expiry by ``seconds``.

        It is called after this process has stalled for that long, since clients could not renew meanwhile.
        """
        for lease in self._leases.values():
            lease.deadline += seconds

    def _usable(self, lease_id: int) -> Lease:
        lease = self._leases.get(lease_id)
        if lease is None or not lease.is_durable or lease.is_revoking:
            raise RefusedError(Reason.LEASE_NOT_FOUND)
        return lease
