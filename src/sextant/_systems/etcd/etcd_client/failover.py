"""Endpoint failover: finds a healthy member after the current one fails.

Trying members in turn with real requests would cost a timeout each and leave writes with unknown outcomes. Instead, all
members are probed at once, and the first that knows a leader is used.
"""

import asyncio

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.wire.grpc import GrpcError
from sextant._systems.etcd.etcd_client.endpoints import Endpoint, Endpoints
from sextant._systems.etcd.etcd_client.errors import is_transient
from sextant._systems.etcd.etcd_client.tasks import Spawn
from sextant._systems.etcd.etcd_proto.messages import SCHEMA

SEARCH_SECONDS = 2.0
"""How long requests wait for a failover; a leader election takes a second or two.

After that, requests that need no quorum are served without one.
"""
PROBE_SECONDS = 0.5
PAUSE_SECONDS = 0.05
_METHOD = "/etcdserverpb.Maintenance/Status"
_REQUEST, _RESPONSE = SCHEMA["StatusRequest"], SCHEMA["StatusResponse"]


class Failover:
    """Searches for a healthy member, running at most one search at a time."""

    def __init__(self, endpoints: Endpoints, clock: Clock, spawn: Spawn) -> None:
        self._endpoints = endpoints
        self._clock = clock
        self._spawn = spawn
        self._search: asyncio.Event | None = None

    @property
    def is_searching(self) -> bool:
        return self._search is not None

    async def wait(self) -> None:
        """Wait until the search for a healthy member, if one is running, has ended."""
        if self._search is not None:
            await self._search.wait()

    def failed(self, member: Endpoint, asked_at: float) -> None:
        """Report that ``member`` failed a request sent at the monotonic time ``asked_at``.

        If it was the current endpoint and there are others, a search for a healthy member starts.
        """
        is_lost = self._endpoints.failed(member, asked_at)
        if is_lost and self._search is None and len(self._endpoints) > 1:
            self._search = asyncio.Event()
            self._spawn(self._find(self._search), name="etcd failover")

    async def is_superseded(self, member: Endpoint, term: int) -> bool:
        """Whether it is futile to wait for a request that was sent to ``member`` in the Raft term ``term``.

        It is if only others know a leader, or if there is a new leader, which drops what the old one has not passed on.
        """
        members = self._endpoints.members
        terms = dict(zip(members, await asyncio.gather(*map(self._term_of, members)), strict=True))
        newest = max(terms.values())
        return newest > term or (newest > 0 and not terms.get(member))

    async def _term_of(self, member: Endpoint) -> int:
        """Return the member's Raft term, or 0 if it does not answer or knows no leader."""
        try:
            reply = await member.channel.unary(_METHOD, _REQUEST.encode({}), timeout_seconds=PROBE_SECONDS)
        except GrpcError:
            return 0
        status = _RESPONSE.decode(reply)
        return int(status.get("raftTerm", 0)) if status.get("leader") else 0

    def close(self) -> None:
        """Wake all requests that are waiting for the search for a healthy member."""
        if self._search is not None:
            self._search.set()

    async def _find(self, search: asyncio.Event) -> None:
        try:
            async with timeout(self._clock, SEARCH_SECONDS):
                while not await self._ask_all():
                    await self._clock.sleep(PAUSE_SECONDS)
        except TimeoutError:
            pass  # requests go on with the next member, and tell their users how that ends
        finally:
            self._search = None
            search.set()

    async def _ask_all(self) -> bool:
        """Probe all members concurrently and switch to the first that answers. Returns False if none does."""
        probes = [asyncio.ensure_future(self._ask(member)) for member in self._endpoints.members]
        try:
            for probe in asyncio.as_completed(probes):
                if (member := await probe) is not None:
                    self._endpoints.choose(member)
                    return True
        finally:
            for task in probes:
                task.cancel()
            await asyncio.wait(probes)
        return False

    async def _ask(self, member: Endpoint) -> Endpoint | None:
        try:
            reply = await member.channel.unary(_METHOD, _REQUEST.encode({}), timeout_seconds=PROBE_SECONDS)
        except GrpcError as error:
            # a refusal, as for want of a token, is an answer as well
            return None if is_transient(error) else member
        return member if _RESPONSE.decode(reply).get("leader") else None
