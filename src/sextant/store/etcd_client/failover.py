"""Finding a member that can serve, when the one in use has failed.

The next one on the list may be cut off as well, or wait for a leader; to learn that from requests costs each of them its time, and
writes their outcome. So every member is asked at once whether it knows a leader, and the first that does is used.
"""

import asyncio

from sextant.foundation.clock import Clock, timeout
from sextant.store.etcd_client.endpoints import Endpoint, Endpoints
from sextant.store.etcd_client.errors import is_transient
from sextant.store.etcd_client.tasks import Spawn
from sextant.store.etcd_proto.messages import SCHEMA
from sextant.wire.grpc import GrpcError

SEARCH_SECONDS = 2.0
"""Elections take one or two. Requests wait no longer: those that need no majority are served without one."""
PROBE_SECONDS = 0.5
PAUSE_SECONDS = 0.05
_METHOD = "/etcdserverpb.Maintenance/Status"
_REQUEST, _RESPONSE = SCHEMA["StatusRequest"], SCHEMA["StatusResponse"]


class Failover:
    """One search at a time."""

    def __init__(self, endpoints: Endpoints, clock: Clock, spawn: Spawn) -> None:
        self._endpoints = endpoints
        self._clock = clock
        self._spawn = spawn
        self._search: asyncio.Event | None = None

    @property
    def is_searching(self) -> bool:
        return self._search is not None

    async def wait(self) -> None:
        """Return when no search is under way."""
        if self._search is not None:
            await self._search.wait()

    def failed(self, member: Endpoint, asked_at: float) -> None:
        """Take note that a request, sent at ``asked_at``, failed for the member's sake."""
        is_lost = self._endpoints.failed(member, asked_at)
        if is_lost and self._search is None and len(self._endpoints) > 1:
            self._search = asyncio.Event()
            self._spawn(self._find(self._search), name="etcd failover")

    def close(self) -> None:
        """Let go of those who wait."""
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
        """Use the first member that answers; False if none does."""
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
