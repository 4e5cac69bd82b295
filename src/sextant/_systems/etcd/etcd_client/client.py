"""EtcdClient and its options."""

import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, replace
from typing import Self, overload

from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.wire.grpc import GrpcError
from sextant._shared.wire.proto.codec import Fields
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.etcd.engine import (
    Alarm,
    EngineStatus,
    KeyValue,
    LeaseStatus,
    RangeRequest,
    StoreError,
    WatchClosedError,
    WatchRequest,
    prefix_end,
)
from sextant._systems.etcd.etcd_api import wait_queue
from sextant._systems.etcd.etcd_client.administration import Administration
from sextant._systems.etcd.etcd_client.calls import Credentials, RetryingCaller, Timeouts
from sextant._systems.etcd.etcd_client.concurrency import TTL, Leadership, Lock, observe
from sextant._systems.etcd.etcd_client.endpoints import Endpoints
from sextant._systems.etcd.etcd_client.errors import store_error
from sextant._systems.etcd.etcd_client.keys import Keys
from sextant._systems.etcd.etcd_client.leases import KeepAliveStream, Lease, LeaseClient
from sextant._systems.etcd.etcd_client.mirror import Mirror
from sextant._systems.etcd.etcd_client.watches import WATCHES_PER_STREAM, ClientWatch, WatchOpener, WatchSession
from sextant._systems.etcd.etcd_proto.messages import SCHEMA, messages_of

# methods that change nothing, or the same however often they are called
READS = frozenset(
    {
        "Range",
        "LeaseTimeToLive",
        "LeaseLeases",
        "Status",
        "MemberList",
        "Hash",
        "HashKV",
        "AuthStatus",
        "UserGet",
        "UserList",
        "RoleGet",
        "RoleList",
        "Leader",
    }
)
# as long as the work takes: it grows with the store
SLOW_SECONDS = 600.0
_SLOW = frozenset({"Defragment", "Hash", "HashKV", "Compact"})


@dataclass(frozen=True, slots=True)
class EtcdOptions:
    """The client's timeouts, in seconds, and its security settings."""

    dial_seconds: float = 2.0
    """The timeout for connecting to a member."""
    attempt_seconds: float = 3.0
    """The timeout of one attempt, after which another member is tried."""
    total_seconds: float = 15.0
    """The total time for which a request is retried, where retrying is safe."""
    connect_seconds: float = 5.0
    """The total retry time before any member has ever responded, when the endpoints are probably wrong."""
    sync_seconds: float = 0.0
    """The interval for refreshing the endpoints from the member list; 0 disables it."""
    tls: ClientTLS | None = None
    """The CA and client certificate. If set, endpoints without a scheme use ``https``."""
    credentials: Credentials | None = None
    wait_seconds: float = 0.0
    """If set, how long a request waits for a slow or absent cluster that has responded before.

    An attempt then ends after ``attempt_seconds`` only if another member would do better.
    """


class EtcdClient(LeaseClient, Keys, Administration):
    """A client of one cluster, for one event loop; an ``async with`` block closes it."""

    def __init__(
        self, endpoints: str | Sequence[str], options: EtcdOptions | None = None, clock: Clock | None = None
    ) -> None:
        self._options = options or EtcdOptions()
        self._clock = clock or SystemClock()
        self._logger = logging.getLogger("sextant.store.client")
        if isinstance(endpoints, str):
            endpoints = [part.strip() for part in endpoints.split(",") if part.strip()]
        known = Endpoints(
            endpoints,
            self._options.tls,
            self._options.dial_seconds,
            self._clock,
            is_patient=bool(self._options.wait_seconds),
        )
        timeouts = Timeouts(
            self._options.attempt_seconds,
            self._options.total_seconds,
            self._options.connect_seconds,
            self._options.wait_seconds,
        )
        self._tasks = TaskSet(self._task_failed)
        self._calls = RetryingCaller(known, self._clock, self._options.credentials, timeouts, self._tasks.spawn)
        self._keep_alives = KeepAliveStream(self._calls, self._tasks.spawn)
        self._sessions: list[WatchSession] = []

    async def __aenter__(self) -> Self:
        if self._options.sync_seconds:
            self._tasks.spawn(self._keep_syncing(), name="etcd members")
        return self

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all watches and connections. Idempotent."""
        self._calls.refuse()
        for session in self._sessions:
            session.close(WatchClosedError("the client was closed"))
        self._keep_alives.close()
        await self._tasks.cancel()
        await self._calls.close()

    @property
    def endpoints(self) -> list[str]:
        return self._calls.endpoints.targets

    async def call(self, path: str, fields: Fields, *, is_read: bool = False) -> Fields:
        """Call any unary method, named ``package.Service/Method``, with the given fields.

        ``is_read`` marks the request as safe to retry; known read-only methods need not set it.

        Raises:
            UnknownOutcomeError: the request may or may not have been applied.
            StoreError: it was rejected, or no member was reachable.

        """
        name = path.rpartition("/")[2]
        return await self._calls.call(
            f"/{path}",
            messages_of(path),
            fields,
            is_read=is_read or name in READS,
            attempt_seconds=SLOW_SECONDS if name in _SLOW else None,
        )

    # watches

    @overload
    def watch(self, request: WatchRequest) -> WatchOpener: ...

    @overload
    def watch(self, request: bytes, *, prefix: bool = False, start_revision: int = 0) -> WatchOpener: ...

    def watch(self, request: WatchRequest | bytes, *, prefix: bool = False, start_revision: int = 0) -> WatchOpener:
        """Watch a key or a prefix: ``async with client.watch(b"a/", prefix=True) as watch``.

        ``request`` is the key, or a complete ``WatchRequest``, in which case the other arguments are ignored.
        ``start_revision`` 0 starts after the store's current revision.
        """
        if not isinstance(request, WatchRequest):
            request = WatchRequest(request or b"\0", prefix_end(request) if prefix else b"", start_revision)
        return WatchOpener(self._open(request))

    def mirror(self, prefix: bytes) -> Mirror:
        """Return a local mirror of the keys under ``prefix``, kept up to date inside an ``async with`` block."""
        return Mirror(self, prefix)

    async def _open(self, request: WatchRequest) -> ClientWatch:
        if not request.start_revision:
            # of the key itself: who may watch it may read it
            now = await self.range(RangeRequest(request.key, count_only=True))
            request = replace(request, start_revision=now.revision + 1)
        self._calls.check_open()
        for session in self._sessions:
            if len(session) < WATCHES_PER_STREAM:
                return session.open(request)
        session = WatchSession(self._calls, self._tasks.spawn)
        self._sessions.append(session)
        return session.open(request)

    # leases

    async def lease_grant(self, ttl: int, lease_id: int = 0) -> LeaseStatus:
        # one without a number may be granted twice: the first, which nobody knows, runs out
        reply = await self.call("etcdserverpb.Lease/LeaseGrant", {"TTL": ttl, "ID": lease_id}, is_read=not lease_id)
        ttl = reply.get("TTL", 0)
        return LeaseStatus(reply.get("ID", 0), ttl, ttl)

    async def lease_revoke(self, lease_id: int) -> int:
        """Revoke a lease and delete its keys. It is idempotent, so it is retried until it gets a response."""
        reply = await self.call("etcdserverpb.Lease/LeaseRevoke", {"ID": lease_id}, is_read=True)
        revision: int = reply.get("header", {}).get("revision", 0)
        return revision

    async def lease_keep_alive(self, lease_id: int) -> LeaseStatus:
        """Renew a lease to its full TTL once, and return its status. A lease from ``client.lease()`` renews itself."""
        return await self._keep_alives.renew(lease_id)

    async def lease_time_to_live(self, lease_id: int, *, keys: bool = False) -> LeaseStatus:
        reply = await self.call("etcdserverpb.Lease/LeaseTimeToLive", {"ID": lease_id, "keys": keys})
        remaining, found = reply.get("TTL", 0), sorted(reply.get("keys", []))
        return LeaseStatus(lease_id, reply.get("grantedTTL", 0), remaining, found)

    async def leases(self) -> list[int]:
        reply = await self.call("etcdserverpb.Lease/LeaseLeases", {})
        return [lease.get("ID", 0) for lease in reply.get("leases", ())]

    def lease(self, ttl: int) -> Lease:
        """Return a lease of ``ttl`` seconds for ``async with``: granted on entry, kept alive, revoked on exit."""
        return Lease(self, self._keep_alives, self._clock, ttl)

    # concurrency

    def lock(self, name: bytes, lease: Lease | None = None, *, ttl: int = TTL) -> Lock:
        """Return a distributed lock for an ``async with`` block, which is cancelled if the lock is lost.

        Without ``lease``, it uses its own lease of ``ttl`` seconds, which is how long others wait after a crash.
        """
        return Lock(self, name, lease, ttl)

    def leadership(self, name: bytes, value: bytes, lease: Lease | None = None, *, ttl: int = TTL) -> Leadership:
        """Return a context manager that campaigns in the election ``name`` on entry and resigns on exit.

        Observers see ``value`` as the leader's value. The block is cancelled if the leadership is lost. Without
        ``lease``, it uses its own lease of ``ttl`` seconds, which is how long others wait after a crash.
        """
        return Leadership(self, name, value, lease, ttl)

    async def campaign(self, name: bytes, value: bytes, lease: Lease) -> Leadership:
        """Campaign in the election ``name`` and wait until this client is the leader.

        Observers see ``value`` as the leader's value. The client stays the leader until it calls ``resign`` on the
        result or loses ``lease``. For an ``async with`` block, use ``leadership`` instead.
        """
        return await self.leadership(name, value, lease).campaign()

    async def leader(self, name: bytes) -> KeyValue | None:
        """Return the key and proclaimed value of the leader of the election ``name``, or None if there is no leader."""
        found = await self.range(wait_queue.oldest(name + b"/"))
        return found.kvs[0] if found.kvs else None

    def observe(self, name: bytes) -> AsyncIterator[KeyValue]:
        """Yield the key and value of the leader of the election ``name``, if any, and again on every change."""
        return observe(self, name)

    # the cluster

    async def status(self) -> EngineStatus:
        """Return the current member's status. The compacted revision is 0, because etcd does not report it."""
        reply = await self.call("etcdserverpb.Maintenance/Status", {})
        alarms = tuple(alarm for alarm in Alarm if any(alarm.name in text for text in reply.get("errors", ())))
        return EngineStatus(
            reply.get("header", {}).get("revision", 0),
            0,
            reply.get("dbSize", 0),
            reply.get("dbSizeInUse", 0),
            reply.get("version", ""),
            reply.get("dbSizeQuota", 0),
            alarms,
        )

    async def members(self, *, linearizable: bool = False) -> list[Fields]:
        """Return the member list, as the current member knows it or, if ``linearizable``, as a quorum does."""
        reply = await self.call("etcdserverpb.Cluster/MemberList", {"linearizable": linearizable})
        found: list[Fields] = reply.get("members", [])
        return found

    async def sync(self) -> None:
        """Refresh the client's endpoints from the cluster's member list."""
        members = await self.members()
        urls = [url for member in members if not member.get("isLearner") for url in member.get("clientURLs", ())]
        if urls:
            await self._calls.endpoints.replace(urls)

    async def snapshot(self, *, requires_leader: bool = True) -> AsyncIterator[bytes]:
        """Stream a snapshot of the store, followed by its checksum, as ``etcdctl snapshot save`` writes it.

        Without ``requires_leader``, a member that has lost its quorum sends what it has.
        """
        response = SCHEMA["SnapshotResponse"]
        try:
            async with self._calls.stream(
                "/etcdserverpb.Maintenance/Snapshot", requires_leader=requires_leader
            ) as call:
                await call.send(b"", end=True)
                async for message in call:
                    yield response.decode(message).get("blob", b"")
        except GrpcError as error:
            raise store_error(error) from error

    async def _keep_syncing(self) -> None:
        async for attempt in every(
            self._options.sync_seconds,
            "etcd member sync",
            self._clock,
            self._logger,
            first_after=0,
            complaint="cannot ask for the members",
        ):
            with attempt:
                await self.sync()

    def _task_failed(self, error: BaseException) -> None:
        self._logger.error("a background task failed: %s", one_sentence(error), exc_info=error)
        for session in self._sessions:
            session.close(StoreError(f"the client failed: {one_sentence(error)}"))


__all__ = ["READS", "Credentials", "EtcdClient", "EtcdOptions"]
