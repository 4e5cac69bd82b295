"""An engine wrapper that records every request, response and watch event, to verify at the end of a test.

``RecordingEngine`` passes everything through unchanged. ``check`` validates the nine watch guarantees and
linearizability. The store's test fixtures record when ``SEXTANT_VERIFY`` is "all", the default.
"""

import os
from collections.abc import Awaitable, Callable, Iterator, Mapping
from itertools import count
from typing import Any, Self

from sextant._systems.etcd.engine import (
    CompactedError,
    DeleteRangeRequest,
    DeleteRangeResponse,
    Engine,
    EngineStatus,
    Event,
    EventType,
    FutureRevisionError,
    KeyValue,
    LeaseStatus,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    StoreError,
    TxnRequest,
    TxnResponse,
    Watch,
    WatchBatch,
    WatchRequest,
)
from sextant._systems.etcd.errors import RefusedError
from sextant._tools.testkit.linearizability import Call, Verdict, check_history
from sextant._tools.testkit.store_model import Model, mutates
from sextant._tools.testkit.watch_validation import Committed, Seen, validate_all

EVERYTHING = b"\0"


def is_verifying() -> bool:
    """Whether tests should record and verify their store histories, according to ``SEXTANT_VERIFY``."""
    return os.environ.get("SEXTANT_VERIFY", "all") == "all"


class RecordingEngine:
    """An ``Engine`` that records calls to a wrapped engine. Other attributes are delegated to it."""

    def __init__(self, engine: Engine, base: Model, compact_revision: int) -> None:
        self._engine = engine
        self._base = base
        self._ticks = count()
        self.calls: list[Call] = []
        self.watches: list[Seen] = []
        self.compacting = compact_revision
        self.newest = base.revision

    @classmethod
    async def over(cls, engine: Engine) -> Self:
        """Start recording a history whose initial state is the store's current contents."""
        everything = await engine.range(RangeRequest(EVERYTHING, EVERYTHING))
        status = await engine.status()
        return cls(engine, Model(everything.revision, everything.kvs), status.compact_revision)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._engine, name)

    # the engine

    async def range(self, request: RangeRequest) -> RangeResponse:
        return await self._record(request, self._engine.range)

    async def put(self, request: PutRequest) -> PutResponse:
        return await self._record(request, self._engine.put)

    async def delete_range(self, request: DeleteRangeRequest) -> DeleteRangeResponse:
        return await self._record(request, self._engine.delete_range)

    async def txn(self, request: TxnRequest) -> TxnResponse:
        return await self._record(request, self._engine.txn)

    async def watch(self, request: WatchRequest) -> RecordedWatch:
        seen = Seen(request, self.newest)
        watch = await self._engine.watch(request)
        seen.opened_before = (await self._engine.status()).revision
        self.watches.append(seen)
        return RecordedWatch(self, watch, seen)

    async def compact(self, revision: int, *, physical: bool = False) -> None:
        self.compacting = max(self.compacting, revision)
        await self._engine.compact(revision, physical=physical)

    async def lease_grant(self, ttl: int, lease_id: int = 0) -> LeaseStatus:
        return await self._engine.lease_grant(ttl, lease_id)

    async def lease_revoke(self, lease_id: int) -> int:
        return await self._engine.lease_revoke(lease_id)

    async def lease_keep_alive(self, lease_id: int) -> LeaseStatus:
        return await self._engine.lease_keep_alive(lease_id)

    async def lease_time_to_live(self, lease_id: int, *, keys: bool = False) -> LeaseStatus:
        return await self._engine.lease_time_to_live(lease_id, keys=keys)

    async def leases(self) -> list[int]:
        return await self._engine.leases()

    async def status(self) -> EngineStatus:
        return await self._engine.status()

    async def _record[
        A: (RangeRequest, PutRequest, DeleteRangeRequest, TxnRequest),
        B: (RangeResponse, PutResponse, DeleteRangeResponse, TxnResponse),
    ](self, request: A, perform: Callable[[A], Awaitable[B]]) -> B:
        call = Call(request, next(self._ticks))
        self.calls.append(call)
        try:
            response = await perform(request)
        except RefusedError, CompactedError, FutureRevisionError:
            call.returned = next(self._ticks)
            raise
        call.returned, call.response = next(self._ticks), response
        self.newest = max(self.newest, response.revision)
        return response

    # judging

    async def check(self) -> Verdict | None:
        """Verify the recorded history. Call it while the engine runs, so that unknown revisions can be read.

        Returns a summary, or None if part of the history was compacted before it could be read.

        Raises:
            GuaranteeError, NotLinearizableError: the engine violated a guarantee.

        """
        committed, is_whole = await self._committed()
        validate_all(committed, self.watches)
        if not is_whole:
            return None
        given = {revision: committed.revisions[revision] for revision in committed.unordered}
        return check_history(self.calls, self._base, given)

    async def _committed(self) -> tuple[Committed, bool]:
        """Reconstruct the events of each revision since recording began. Also returns whether all of them are known."""
        answers = {call.revision: call for call in self.calls if call.response is not None and mutates(call.response)}
        model: Model | None = self._base.copy()
        committed = Committed()
        is_whole = True
        for revision in range(self._base.revision + 1, await self._last_revision() + 1):
            call = answers.get(revision)
            if model is not None and call is not None:
                committed.revisions[revision] = model.apply(call.request).events
                continue
            events = None if model is None else await self._difference(model.state, revision)
            if model is not None and events is not None:
                committed.revisions[revision] = events
                committed.unordered.add(revision)
                model.replay(revision, events)
                continue
            is_whole = False
            state = await self._state_at(revision)
            model = None if state is None else Model(revision, state)
        return committed, is_whole

    async def _last_revision(self) -> int:
        try:
            return (await self._engine.status()).revision
        except StoreError:
            return self.newest

    async def _state_at(self, revision: int) -> list[KeyValue] | None:
        try:
            return (await self._engine.range(RangeRequest(EVERYTHING, EVERYTHING, revision=revision))).kvs
        except StoreError:
            return None

    async def _difference(self, before: Mapping[bytes, KeyValue], revision: int) -> list[Event] | None:
        kvs = await self._state_at(revision)
        return None if kvs is None else list(_changes(before, {kv.key: kv for kv in kvs}, revision))


def _changes(before: Mapping[bytes, KeyValue], after: Mapping[bytes, KeyValue], revision: int) -> Iterator[Event]:
    for key in sorted(before.keys() | after.keys()):
        old, new = before.get(key), after.get(key)
        if new is None and old is not None:
            yield Event(EventType.DELETE, KeyValue(key, b"", 0, revision, 0, 0), old)
        elif new is not None and new != old:
            yield Event(EventType.PUT, new, old)


class RecordedWatch:
    """A watch that records batches as they are read. Other attributes are delegated to the wrapped watch."""

    def __init__(self, recording: RecordingEngine, watch: Watch, seen: Seen) -> None:
        self._recording = recording
        self._watch = watch
        self._seen = seen

    def __getattr__(self, name: str) -> Any:
        return getattr(self._watch, name)

    async def next(self) -> WatchBatch:
        batch = await self._watch.next()
        self._seen.batches.append(batch)
        self._seen.compacted.append(self._recording.compacting)
        self._recording.newest = max(self._recording.newest, batch.revision)
        return batch

    def request_progress(self) -> None:
        self._watch.request_progress()

    def cancel(self) -> None:
        self._watch.cancel()
