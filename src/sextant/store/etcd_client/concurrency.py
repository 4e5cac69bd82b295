"""Locks and elections with fencing tokens.

A lock is a promise about keys, not about the outside world: a holder that stands still longer than its lease loses it without
knowing. What the lock protects must therefore compare ``fencing_token``, which grows with every owner, and refuse older ones.

Each step may be repeated: a lost answer costs time, not a place in the queue that nobody leaves.
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from types import TracebackType
from typing import Protocol, Self

from sextant.foundation.errors import one_sentence
from sextant.store.engine import (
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
from sextant.store.etcd_api import wait_queue
from sextant.store.etcd_client.errors import LeaseLostError
from sextant.store.etcd_client.leases import Lease
from sextant.store.etcd_client.tasks import finish

TTL = 10
"""Seconds after which others may have what a vanished owner held."""
_LOGGER = logging.getLogger("sextant.store.client")


class Store(Engine, Protocol):
    """What locks and elections ask of the client."""

    async def txn(self, request: TxnRequest, *, is_repeatable: bool = False) -> TxnResponse: ...

    def lease(self, ttl: int) -> Lease: ...


class Place:
    """A key of one's own in the queue under a name; whose key is the oldest is the owner."""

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
        """Join the queue and return the own key; whoever is interrupted has left it again."""
        self._lease.check()
        request = wait_queue.joining(self._prefix, self.key, value, self._lease.id)
        return await finish(self._join(request), undo=self.withdraw)

    async def _join(self, request: TxnRequest) -> KeyValue:
        own, _ = wait_queue.joined(await self._store.txn(request, is_repeatable=True))
        self.create_revision = own.create_revision
        return own

    async def wait(self) -> None:
        """Return when the place is the first.

        Raises:
            LeaseLostError: the place was lost while waiting.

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

    async def leave(self) -> None:
        """Delete the own key, and nobody else's; with a lost lease it is gone already."""
        if not self._lease.lost.is_set():
            await self._store.txn(TxnRequest((self.is_held,), (DeleteRangeRequest(self.key),)), is_repeatable=True)

    async def withdraw(self) -> None:
        """Leave because something else went wrong, and leave the word to that."""
        try:
            await finish(self.leave())
        except StoreError as error:
            _LOGGER.warning("%r stays in the queue until its lease ends: %s", self.key, one_sentence(error))


class Guard:
    """Cancels the block that a lease protects when the lease is lost, as ``asyncio.timeout`` does one that takes too long."""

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
        """Let go of the block, which ended with ``kind``; raise LeaseLostError if the loss was the reason."""
        self._lease.on_lost.discard(self._cancel)
        if self._has_cancelled and self._task.uncancel() <= self._cancelling and kind is asyncio.CancelledError:
            self._lease.check()


class Holding:
    """Something held under a lease in an ``async with`` block. Without a lease it has one of its own.

    When the lease is lost the block is cancelled and ends with LeaseLostError.
    """

    def __init__(self, store: Store, name: bytes, lease: Lease | None, ttl: int) -> None:
        self._store = store
        self._name = name
        self._own_lease = store.lease(ttl) if lease is None else None
        self._lease = lease
        self._place: Place | None = None
        self._guard: Guard | None = None

    @property
    def place(self) -> Place:
        if self._place is None:
            raise RuntimeError(f"{self._name!r} is not held: that begins with `async with`, or with its result")
        return self._place

    @property
    def key(self) -> bytes:
        return self.place.key

    @property
    def fencing_token(self) -> int:
        """A number that is greater than that of every owner before."""
        return self.place.create_revision

    @property
    def is_held(self) -> Compare:
        """A condition for transactions that must only happen while this is held."""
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
        self._guard = Guard(self._lease)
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
        """End an own lease, and with it the place."""
        if self._own_lease is not None:
            await self._own_lease.__aexit__(None, None, None)


class Lock(Holding):
    """A lock by name."""

    _turn: asyncio.Lock | None = None

    async def acquire(self) -> int:
        """Return the fencing token once the lock is held; for those who do not use ``async with``, under a lease they have."""
        await self._take()
        return self.fencing_token

    async def release(self) -> None:
        """Let go; nothing happens if the lock is somebody else's by now."""
        await self._leave()

    async def _take(self) -> None:
        if self._lease is None:
            raise RuntimeError("a lock without a lease is held by `async with`")
        turn = self._lease.turns.setdefault(self._name, asyncio.Lock())
        await turn.acquire()
        try:
            self._place = Place(self._store, self._name, self._lease)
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


class Leadership(Holding):
    """Being the leader of an election, whose ``value`` others see."""

    def __init__(self, store: Store, name: bytes, value: bytes, lease: Lease | None = None, ttl: int = TTL) -> None:
        super().__init__(store, name, lease, ttl)
        self._value = value

    async def proclaim(self, value: bytes) -> None:
        """Change the value that others see.

        Raises:
            LeaseLostError: somebody else leads.

        """
        assert self._lease is not None
        put = PutRequest(self.key, value, self._lease.id)
        response = await self._store.txn(TxnRequest((self.is_held,), (put,)), is_repeatable=True)
        if not response.succeeded:
            raise LeaseLostError(f"{self.key!r} is not the leader any more")

    async def resign(self) -> None:
        """Let others lead."""
        await self._leave()

    async def campaign(self) -> Self:
        """Return once this client leads."""
        await self._take()
        return self

    async def _take(self) -> None:
        if self._lease is None:
            raise RuntimeError("a campaign without a lease is led by `async with`")
        self._place = Place(self._store, self._name, self._lease)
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
    """Yield the leader's key and value: now, if there is one, and whenever they are others."""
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
