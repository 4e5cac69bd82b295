"""The Lock and Election services: etcd's concurrency recipes, run on the server."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine
from typing import Any

from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.auth.access import Caller
from sextant._systems.etcd.engine import (
    EventType,
    KeyValue,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchRequest,
    prefix_end,
)
from sextant._systems.etcd.errors import Code, CodedError
from sextant._systems.etcd.etcd_api import wait_queue
from sextant._systems.etcd.etcd_api.context import Answer, ApiContext, Unary
from sextant._systems.etcd.etcd_proto import convert

SESSION_TTL = 60


class Locks:
    def __init__(self, api: ApiContext) -> None:
        self._api = api
        self.unary: dict[str, Unary] = {"v3lockpb.Lock/Lock": self.lock, "v3lockpb.Lock/Unlock": self.unlock}

    async def lock(self, caller: Caller, fields: Fields) -> Answer:
        """Serve the Lock RPC: wait until the caller holds the lock named in the request ``fields``.

        Cancellation removes the caller from the lock's wait queue.
        """
        key, own, owner, revision = await join(self._api, caller, fields, b"")
        prefix = fields.get("name", b"") + b"/"
        async with _Waiter(self._api, key, own.create_revision):
            if owner.create_revision != own.create_revision:
                await wait_queue.wait_for_older(self._api.engine, prefix, own.create_revision)
                found = await self._api.engine.range(RangeRequest(key))
                if not found.kvs:
                    raise CodedError(Code.UNKNOWN, "mutex: session is expired")
                revision = found.revision
        return {"header": self._api.header(revision), "key": key}

    async def unlock(self, caller: Caller, fields: Fields) -> Answer:
        request = convert.delete_range_request({"key": fields.get("key", b"")})
        self._api.require(caller, request)
        return {"header": self._api.header((await self._api.engine.delete_range(request)).revision)}


class Elections:
    def __init__(self, api: ApiContext) -> None:
        self._api = api
        self.unary: dict[str, Unary] = {
            "v3electionpb.Election/Campaign": self.campaign,
            "v3electionpb.Election/Proclaim": self.proclaim,
            "v3electionpb.Election/Leader": self.leader,
            "v3electionpb.Election/Resign": self.resign,
        }

    async def campaign(self, caller: Caller, fields: Fields) -> Answer:
        """Serve the Campaign RPC: wait until the caller leads the election named in the request ``fields``.

        Cancellation removes the caller from the election's wait queue.
        """
        name, value = fields.get("name", b""), fields.get("value", b"")
        key, own, _, revision = await join(self._api, caller, fields, value)
        async with _Waiter(self._api, key, own.create_revision):
            if own.value != value:
                revision = await self._proclaim(caller, key, own.create_revision, own.lease, value)
            await wait_queue.wait_for_older(self._api.engine, name + b"/", own.create_revision)
        leader = {"name": name, "key": key, "rev": own.create_revision, "lease": own.lease}
        return {"header": self._api.header(revision), "leader": leader}

    async def proclaim(self, caller: Caller, fields: Fields) -> Answer:
        leader = _leader_of(fields)
        key, lease = leader.get("key", b""), leader.get("lease", 0)
        revision = await self._proclaim(caller, key, leader.get("rev", 0), lease, fields.get("value", b""))
        return {"header": self._api.header(revision)}

    async def _proclaim(self, caller: Caller, key: bytes, create_revision: int, lease: int, value: bytes) -> int:
        request = TxnRequest((wait_queue.is_unchanged(key, create_revision),), (PutRequest(key, value, lease),))
        await self._api.authorize(caller, request)
        response = await self._api.engine.txn(request)
        if not response.succeeded:
            raise CodedError(Code.UNKNOWN, "election: not leader")
        return response.revision

    async def leader(self, caller: Caller, fields: Fields) -> Answer:
        request = wait_queue.oldest(fields.get("name", b"") + b"/")
        self._api.require(caller, request)
        found = await self._api.engine.range(request)
        if not found.kvs:
            raise CodedError(Code.UNKNOWN, "election: no leader")
        return {"header": self._api.header(found.revision), "kv": convert.kv_fields(found.kvs[0])}

    async def resign(self, caller: Caller, fields: Fields) -> Answer:
        leader = _leader_of(fields)
        key = leader.get("key", b"")
        self._api.require(caller, PutRequest(key))
        revision = await wait_queue.leave(self._api.engine, key, leader.get("rev", 0))
        return {"header": self._api.header(revision)}

    async def observe(self, caller: Caller, fields: Fields) -> AsyncGenerator[Fields]:
        """Yield the leader's key whenever the leader or its value changes. The latest state is always delivered."""
        prefix = fields.get("name", b"") + b"/"
        request = wait_queue.oldest(prefix)
        self._api.require(caller, request)
        engine = self._api.engine
        while True:
            found = await engine.range(request)
            if not found.kvs:
                await self._wait_for_candidate(prefix, found.revision + 1)
                continue
            leader = found.kvs[0]
            yield {"header": self._api.header(found.revision), "kv": convert.kv_fields(leader)}
            async for kv in self._changes(leader.key, found.revision + 1):
                yield {"header": self._api.header(kv.mod_revision), "kv": convert.kv_fields(kv)}

    async def _wait_for_candidate(self, prefix: bytes, revision: int) -> None:
        watch = await self._api.engine.watch(WatchRequest(prefix, prefix_end(prefix), revision, no_delete=True))
        try:
            while not (await watch.next()).events:
                pass
        finally:
            watch.cancel()

    async def _changes(self, key: bytes, revision: int) -> AsyncIterator[KeyValue]:
        """Yield each value written to ``key`` from ``revision`` on, until the key is deleted."""
        watch = await self._api.engine.watch(WatchRequest(key, start_revision=revision))
        try:
            while True:
                for event in (await watch.next()).events:
                    if event.type is EventType.DELETE:
                        return
                    yield event.kv
        finally:
            watch.cancel()


async def join(api: ApiContext, caller: Caller, fields: Fields, value: bytes) -> tuple[bytes, KeyValue, KeyValue, int]:
    """Add a key with ``value`` to the wait queue of the lock or election named in the request ``fields``.

    Returns the new key, its KeyValue, the current owner's KeyValue and the store's revision. The key is attached to the
    request's lease, or to a newly granted one if the request has none.
    """
    lease = fields.get("lease", 0)
    if not lease:
        api.access.require_somebody(caller)
        lease = (await api.engine.lease_grant(SESSION_TTL)).id
    prefix = fields.get("name", b"") + b"/"
    key = prefix + b"%x" % lease
    request = wait_queue.joining(prefix, key, value, lease)
    await api.authorize(caller, request)
    response = await api.engine.txn(request)
    return key, *wait_queue.joined(response), response.revision


def _leader_of(fields: Fields) -> Fields:
    leader = fields.get("leader")
    if leader is None:
        raise CodedError(Code.UNKNOWN, '"leader" field must be provided')
    known: Fields = leader
    return known


class _Waiter:
    """A context manager that removes a key from a lock or election queue if its block fails or is cancelled."""

    def __init__(self, api: ApiContext, key: bytes, create_revision: int) -> None:
        self._api = api
        self._key = key
        self._create_revision = create_revision

    async def __aenter__(self) -> None:
        """Do nothing: the key is already in the queue."""

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if error is None:
            return
        work: Coroutine[Any, Any, int] = wait_queue.leave(self._api.engine, self._key, self._create_revision)
        # the caller may be gone; the key must go all the same
        await asyncio.shield(asyncio.ensure_future(work))
