"""Revisions that delete too many keys for one turn of the event loop.

Such a revision is made in slices, while reads, watches and lease renewals are served from the state before it:

1. Later writes are held back, as they are in etcd, and the earlier ones become visible.
2. The request is carried out on a draft, a copy of the state that no reader sees.
3. Its rows go to the log in one frame, so a crash keeps all of them or none.
4. The events are selected for the watches.
5. In one step, the draft replaces the state and the watches get their events.

The history in memory ends there: earlier revisions are read from the log.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.timeslices import TimeSlice, run_in_slices, urgent
from sextant._systems.etcd.commit import Entry, GroupCommit, settling
from sextant._systems.etcd.disk.frame import MAX_BODY_BYTES, SLICE_ROWS, size_of
from sextant._systems.etcd.engine import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    Event,
    EventType,
    KeyValue,
    Operation,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    StoreError,
    TxnRequest,
    TxnResponse,
)
from sextant._systems.etcd.errors import Code, CodedError, Reason, RefusedError
from sextant._systems.etcd.lease import Lessor
from sextant._systems.etcd.log import PUT, TOMBSTONE, Log, LogBatch, LogSize, Row, tombstones
from sextant._systems.etcd.mvcc import Commit, State, row_id
from sextant._systems.etcd.ranges import TO_THE_END, is_in_range
from sextant._systems.etcd.transaction import Evaluation, Pending, ReadView, count_read, deletions, replacing
from sextant._systems.etcd.watchable_store import Interest, WatchRegistry, select

type Read = Callable[[RangeRequest], Awaitable[RangeResponse]]
# leaves room in the frame for a revoked lease
_MAX_ROW_BYTES: Final = MAX_BODY_BYTES - 1024


class Draft:
    """The next revision while it is being made. ``read`` answers ranges at earlier revisions."""

    def __init__(self, clock: Clock, read: Read) -> None:
        self.state = State()
        self.batch = LogBatch()
        self.piece = TimeSlice(clock)
        self._read = read
        self._read_bytes = 0
        # in order, each a put or a sorted slice of deleted keys
        self._changes: list[Event | list[KeyValue]] = []

    @property
    def revision(self) -> int:
        """The store's revision after the operations so far."""
        return self.state.revision if self.batch.rows else self.state.revision - 1

    async def txn(self, request: TxnRequest, path: dict[int, bool]) -> TxnResponse:
        """Carry out the branches that ``Evaluation.choose_branches`` returned as ``path``."""
        succeeded = path[id(request)]
        branch = request.success if succeeded else request.failure
        responses = [await self._do(operation, path) for operation in branch]
        return TxnResponse(self.revision, succeeded, responses)

    async def delete_range(self, request: DeleteRangeRequest, lease_id: int = 0) -> DeleteRangeResponse:
        rows = self.batch.rows
        rows_before = len(rows)
        previous: list[KeyValue] = []
        for kvs in self.state.extract(request.key, request.range_end, lease_id):
            if kvs:
                self._changes.append(kvs)
                rows += tombstones(kvs, self.state.revision, len(rows))
            if request.prev_kv:
                previous += kvs
            await self.piece.wait()
        return DeleteRangeResponse(self.revision, len(rows) - rows_before, previous)

    async def revoke(self, lease_id: int) -> int:
        self.batch.revoked.append(lease_id)
        await self.delete_range(DeleteRangeRequest(b"\0", TO_THE_END), lease_id)
        return self.revision

    async def finish(self) -> None:
        """Check that the rows fit into a frame, and note those that a compaction after this revision frees."""
        rows, state = self.batch.rows, self.state
        size = 0
        for start in range(0, len(rows), SLICE_ROWS):
            some = rows[start : start + SLICE_ROWS]
            size += sum(map(size_of, some))
            for row in some:
                if row.kind == TOMBSTONE or row.key not in state.current:
                    state.garbage.add(state.revision + 1, row.id)
            await self.piece.wait()
        if size > _MAX_ROW_BYTES:
            raise CodedError(Code.RESOURCE_EXHAUSTED, "sextant: the keys of one revision may take at most 4 GiB")

    async def events_for(self, interest: Interest) -> tuple[list[Event], int]:
        """Return the events that the watches with ``interest`` get, and their size in bytes."""
        key, range_end = interest[:2]
        events: list[Event] = []
        size = 0
        for change in self._changes:
            if not isinstance(change, list):
                commit = Commit(self.revision, [change])
            elif key <= change[-1].key and is_in_range(max(key, change[0].key), key, range_end):
                commit = deletions(change, self.revision)
                await self.piece.wait()
            else:
                continue
            found = select(interest, commit, -1)
            events += found
            size += sum(len(event.kv.key) + len(event.kv.value) for event in found)
        return events, size

    async def release(self) -> None:
        """Free the memory in slices: freeing millions of objects is a stall too."""
        for _ in self.state.release():
            await self.piece.wait()
        while self._changes:
            self._changes.pop()
            del self.batch.rows[-SLICE_ROWS:]
            await self.piece.wait()

    async def _do(
        self, operation: Operation, path: dict[int, bool]
    ) -> RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse:
        if isinstance(operation, TxnRequest):
            return await self.txn(operation, path)
        if isinstance(operation, DeleteRangeRequest):
            return await self.delete_range(operation)
        if isinstance(operation, PutRequest):
            return self._put(operation)
        response = await self._range(operation)
        self._read_bytes = await run_in_slices(partial(count_read, response, self._read_bytes), is_repeatable=True)
        return replace(response, revision=self.revision)

    async def _range(self, request: RangeRequest) -> RangeResponse:
        if request.revision > 0:
            return await self._read(request)
        return await run_in_slices(
            partial(ReadView(self.state).range_at, replace(request, revision=self.state.revision)), is_repeatable=True
        )

    def _put(self, request: PutRequest) -> PutResponse:
        revision, sub = self.state.revision, len(self.batch.rows)
        previous = self.state.current.get(request.key)
        kv = replacing(previous, request, revision)
        self.state.load(kv, sub, is_delete=False)
        self.batch.rows.append(
            Row(row_id(revision, sub), kv.key, kv.value, kv.create_revision, kv.version, kv.lease, PUT)
        )
        self._changes.append(Event(EventType.PUT, kv, previous))
        return PutResponse(revision, previous if request.prev_kv else None)


class LargeRevisions:
    """Makes the large revisions of one open log, one at a time: begin one only while ``idle`` is set.

    Cancelling a returned future does not cancel the revision.
    """

    def __init__(
        self,
        host: Host,
        log: Log,
        writer: GroupCommit,
        pending: Pending,
        hub: WatchRegistry,
        lessor: Lessor,
        read: Read,
    ) -> None:
        self._host = host
        self._log = log
        self._writer = writer
        self._pending = pending
        self._hub = hub
        self._lessor = lessor
        self._read = read
        self.idle = asyncio.Event()
        self.idle.set()

    def delete_range(self, request: DeleteRangeRequest) -> asyncio.Future[DeleteRangeResponse]:
        return self._begin(lambda draft: draft.delete_range(request))

    def txn(self, request: TxnRequest) -> asyncio.Future[TxnResponse]:
        async def evaluate(draft: Draft) -> TxnResponse:
            before = Evaluation(ReadView(self._pending.state), self._lessor.can_attach)
            path = await run_in_slices(partial(before.choose_branches, request), is_repeatable=True)
            return await draft.txn(request, path)

        return self._begin(evaluate)

    def revoke(self, lease_id: int) -> asyncio.Future[int]:
        """Delete a lease with its keys. The result is the revision."""
        return self._begin(lambda draft: draft.revoke(lease_id))

    @asynccontextmanager
    async def holding_writes(self) -> AsyncIterator[None]:
        """Keep the keys as they are: earlier writes become visible first, and later ones wait."""
        while not self.idle.is_set():
            await self.idle.wait()
        if self._writer.is_held:  # for good, by a revision that was interrupted
            raise RefusedError(Reason.STOPPED)
        self._writer.is_held = True
        self.idle.clear()
        try:
            await self._after_queued_writes()
            with urgent():
                yield
        finally:
            self._writer.is_held = False
            self.idle.set()
        if self._writer.error is not None:  # what was read may not be what a reopened log holds
            raise self._writer.error

    def _begin[T](self, evaluate: Callable[[Draft], Awaitable[T]]) -> asyncio.Future[T]:
        outcome: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._host.spawn(self._run(evaluate, outcome), name="large revision")
        self._writer.is_held = True
        self.idle.clear()
        return outcome

    async def _run[T](self, evaluate: Callable[[Draft], Awaitable[T]], outcome: asyncio.Future[T]) -> None:
        draft = Draft(self._hub.clock, self._read)
        try:
            with urgent():  # all other writes wait
                response = await self._make(draft, evaluate)
            if not outcome.done():
                outcome.set_result(response)
        except StoreError as error:
            _fail(outcome, error)
        except BaseException:
            # the log may be ahead of the state now, so the writer stays held and refuses those who waited
            _fail(outcome, RefusedError(Reason.STOPPED))
            raise
        finally:
            self.idle.set()
        self._writer.is_held = False
        await draft.release()

    async def _make[T](self, draft: Draft, evaluate: Callable[[Draft], Awaitable[T]]) -> T:
        await self._after_queued_writes()
        for _ in draft.state.copy_from(self._pending.state):
            await draft.piece.wait()
        response = await evaluate(draft)
        await draft.finish()
        await self._after_queued_writes(partial(self._log.commit, draft.batch))
        if draft.batch.rows:
            await self._publish(draft)
        for lease_id in draft.batch.revoked:
            self._lessor.remove(lease_id)
        return response

    async def _after_queued_writes(self, job: Callable[[], LogSize] | None = None) -> None:
        if self._writer.error is not None:
            raise self._writer.error
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._writer.submit(Entry(settling(done), job=job))
        await done

    async def _publish(self, draft: Draft) -> None:
        selected: dict[Interest, tuple[list[Event], int]] = {}
        # watches may be opened meanwhile
        while missing := self._hub.interests.difference(selected):
            for interest in missing:
                selected[interest] = await draft.events_for(interest)
        self._pending.state.swap(draft.state)
        self._pending.revision = draft.revision
        self._hub.publish_selected(selected)


def _fail[T](outcome: asyncio.Future[T], error: StoreError) -> None:
    if not outcome.done():
        outcome.set_exception(error)
        outcome.exception()  # nobody awaits the expiry of a lease; a failed log reports itself
