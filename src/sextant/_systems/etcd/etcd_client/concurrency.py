"""Distributed locks and elections with fencing tokens.

A holder that stalls for longer than its lease loses the lock without noticing. A protected resource must therefore
check ``fencing_token``, which increases with every owner, and reject older tokens.

Every step is idempotent, so a lost response never leaves an abandoned key in the wait queue.
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from types import TracebackType
from typing import Protocol, Self

from sextant._shared.foundation.errors import one_sentence
from sextant._systems.etcd.engine import (
    CompactedError,
    Compare,
    DeleteRangeRequest,
    Engine,
    KeyValue,
    PutRequest,
    RangeRequest,
    StoreError,
    TxnRequest,
    TxnResponse,
    WatchRequest,
    prefix_end,
)
from sextant._systems.etcd.etcd_api import wait_queue
from sextant._systems.etcd.etcd_client.errors import LeaseLostError
from sextant._systems.etcd.etcd_client.leases import Lease
from sextant._systems.etcd.etcd_client.tasks import finish

TTL = 10
"""The default lease TTL in seconds, after which a crashed owner's lock is released."""
_LOGGER = logging.getLogger("sextant.store.client")


class Store(Engine, Protocol):
    """The client methods that locks and elections need."""

    async def txn(self, request: TxnRequest, *, is_repeatable: bool = False) -> TxnResponse: ...

    def lease(self, ttl: int) -> Lease: ...


class Waiter:
    """A waiter's key in the wait queue of a lock or election. The oldest key is the owner."""

    def __init__(self, store: Store, name: bytes, lease: Lease) -> None:
        self._store = store
        self._prefix = name + b"/"
        self._lease = lease
        self.key = self._prefix + b"%x" % lease.id
        self.create_revision = 0

    @property
    def is_held(self) -> Compare:
        return wait_queue.is_unchanged(self.key, self.create_revision)

    async def take(self, value: bytes) -> KeyValue:
        """Join the wait queue by putting this waiter's key with ``value``, and return the resulting KeyValue.

        If the call is cancelled, the key is removed again.
        """
        self._lease.check()
        request = wait_queue.joining(self._prefix, self.key, value, self._lease.id)
        return await finish(self._join(request), undo=self.withdraw)

    async def _join(self, request: TxnRequest) -> KeyValue:
        own, _ = wait_queue.joined(await self._store.txn(request, is_repeatable=True))
        self.create_revision = own.create_revision
        return own

    async def wait(self) -> None:
        """Wait until this waiter is first in the queue.

        Raises:
            LeaseLostError: its key or its lease was lost while waiting.

        """
        while True:
            try:
                await wait_queue.wait_for_older(self._store, self._prefix, self.create_revision)
                break
            except CompactedError:
                continue  # the watch of the next older key was away for long; look again who is there
        found = await self._store.range(RangeRequest(self.key))
        if not found.kvs or found.kvs[0].create_revision != self.create_revision:
            raise LeaseLostError(f"lease {self._lease.id:x} was lost while waiting for {self.key!r}")
        # after an outage of the store, the key may outlast a lease that is no longer renewed
        self._lease.check()

    async def leave(self) -> None:
        """Delete this waiter's key, never another's. If the lease was lost, it is already gone."""
        if not self._lease.lost.is_set():
            await self._store.txn(TxnRequest((self.is_held,), (DeleteRangeRequest(self.key),)), is_repeatable=True)

    async def withdraw(self) -> None:
        """Leave the queue after another error, without masking that error."""
        try:
            await finish(self.leave())
        except StoreError as error:
            _LOGGER.warning("%r stays in the queue until its lease ends: %s", self.key, one_sentence(error))


class LeaseGuard:
    """Cancels a block when its lease is lost, as ``asyncio.timeout`` does on a timeout."""

    def __init__(self, lease: Lease) -> None:
        self._lease = lease
        task = asyncio.current_task()
        assert task is not None
        self._task = task
        self._cancelling = task.cancelling()
        self._has_cancelled = False
        lease.on_lost.add(self._cancel)

    def _cancel(self) -> None:
        if asyncio.current_task() is not self._task:  # who finds the loss himself has an exception for it
            self._has_cancelled = True
            self._task.cancel()

    def end(self, kind: type[BaseException] | None) -> None:
        """Stop guarding the block. Raises LeaseLostError if the block was cancelled because the lease was lost.

        ``kind`` is the type of the exception that ended the block, if any.
        """
        self._lease.on_lost.discard(self._cancel)
        if self._has_cancelled and self._task.uncancel() <= self._cancelling and kind is asyncio.CancelledError:
            self._lease.check()


class LeasedOwnership:
    """Base class of locks and leaderships, held under a lease in an ``async with`` block.

    It grants its own lease if none is given. If the lease is lost, the block is cancelled and raises LeaseLostError.
    """

    def __init__(self, store: Store, name: bytes, lease: Lease | None, ttl: int) -> None:
        self._store = store
        self._name = name
        self._own_lease = store.lease(ttl) if lease is None else None
        self._lease = lease
        self._place: Waiter | None = None
        self._guard: LeaseGuard | None = None

    @property
    def place(self) -> Waiter:
        if self._place is None:
            raise RuntimeError(f"{self._name!r} is not held: that begins with `async with`, or with its result")
        return self._place

    @property
    def key(self) -> bytes:
        return self.place.key

    @property
    def fencing_token(self) -> int:
        """The fencing token: a number greater than that of every previous owner."""
        return self.place.create_revision

    @property
    def is_held(self) -> Compare:
        """A transaction condition that is true only while this lock or leadership is held."""
        return self.place.is_held

    async def _take(self) -> None:
        raise NotImplementedError

    async def _leave(self) -> None:
        raise NotImplementedError

    async def __aenter__(self) -> Self:
        if self._own_lease is not None:
            self._lease = await self._own_lease.__aenter__()
        try:
            await self._take()
        except BaseException:
            await self._end_lease()
            raise
        assert self._lease is not None
        self._guard = LeaseGuard(self._lease)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            if self._guard is not None:
                self._guard.end(kind)
        finally:
            if self._own_lease is None:
                await finish(self._leave())
            await self._end_lease()

    async def _end_lease(self) -> None:
        """Revoke the lease if this object granted it, which also deletes its queue key."""
        if self._own_lease is not None:
            await self._own_lease.__aexit__(None, None, None)


class Lock(LeasedOwnership):
    """A named distributed lock, held under a lease."""

    _turn: asyncio.Lock | None = None

    async def acquire(self) -> int:
        """Acquire the lock and return its fencing token. For use without ``async with``, under an existing lease."""
        await self._take()
        return self.fencing_token

    async def release(self) -> None:
        """Release the lock. Does nothing if another client holds it by now."""
        await self._leave()

    async def _take(self) -> None:
        if self._lease is None:
            raise RuntimeError("a lock without a lease is held by `async with`")
        turn = self._lease.turns.setdefault(self._name, asyncio.Lock())
        await turn.acquire()
        try:
            self._place = Waiter(self._store, self._name, self._lease)
            await self._place.take(b"")
            await self._wait()
        except BaseException:
            turn.release()
            raise
        self._turn = turn

    async def _wait(self) -> None:
        try:
            await self.place.wait()
        except BaseException:
            await self.place.withdraw()
            raise

    async def _leave(self) -> None:
        try:
            await self.place.leave()
        finally:
            turn, self._turn = self._turn, None
            if turn is not None:
                turn.release()


class Leadership(LeasedOwnership):
    """The leadership of an election. Observers see its ``value``."""

    def __init__(self, store: Store, name: bytes, value: bytes, lease: Lease | None = None, ttl: int = TTL) -> None:
        super().__init__(store, name, lease, ttl)
        self._value = value

    async def proclaim(self, value: bytes) -> None:
        """Update the leader's value without a new election.

        Raises:
            LeaseLostError: this client is no longer the leader.

        """
        assert self._lease is not None
        put = PutRequest(self.key, value, self._lease.id)
        response = await self._store.txn(TxnRequest((self.is_held,), (put,)), is_repeatable=True)
        if not response.succeeded:
            raise LeaseLostError(f"{self.key!r} is not the leader any more")

    async def resign(self) -> None:
        """Give up the leadership."""
        await self._leave()

    async def campaign(self) -> Self:
        """Campaign in the election and wait until this client is the leader."""
        await self._take()
        return self

    async def _take(self) -> None:
        if self._lease is None:
            raise RuntimeError("a campaign without a lease is led by `async with`")
        self._place = Waiter(self._store, self._name, self._lease)
        own = await self._place.take(self._value)
        try:
            if own.value != self._value:
                await self.proclaim(self._value)
            await self._place.wait()
        except BaseException:
            await self._place.withdraw()
            raise

    async def _leave(self) -> None:
        await self.place.leave()


async def observe(engine: Engine, name: bytes) -> AsyncIterator[KeyValue]:
    """Yield the key and value of the leader of the election ``name``, if any, and again on every change."""
    prefix = name + b"/"
    found = await engine.range(wait_queue.oldest(prefix))
    watch = await engine.watch(WatchRequest(prefix, prefix_end(prefix), found.revision + 1))
    told: list[KeyValue] = []
    try:
        while True:
            if found.kvs and found.kvs != told:
                told = found.kvs
                yield told[0]
            await watch.next()
            found = await engine.range(wait_queue.oldest(prefix))
    finally:
        watch.cancel()
