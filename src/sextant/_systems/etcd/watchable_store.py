"""The embedded engine's watches: event delivery, and catch-up for slow watchers.

From the start revision on, events are delivered once, in revision order, in whole revisions and without gaps. A
*synced* watch gets revisions as they become visible. One that is *behind* (etcd's "unsynced") catches up from memory or
the log at its reader's pace, so queues stay bounded. A watch ends only by ``cancel``, a store shutdown, or a compaction
of events that it has not seen.
"""

import asyncio
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.foundation.tuples import maker
from sextant._systems.etcd.engine import (
    CompactedError,
    Event,
    EventType,
    KeyValue,
    WatchBatch,
    WatchClosedError,
    WatchRequest,
)
from sextant._systems.etcd.log import CHANGES_BYTES, Row
from sextant._systems.etcd.mvcc import Commit, State
from sextant._systems.etcd.ranges import bounds, is_in_range
from sextant._systems.etcd.recovery import event_of

MAX_QUEUED_BATCHES = 128
MAX_QUEUED_BYTES: Final = 4 << 20
SLICE_REVISIONS = 1000
SLICE_BYTES: Final = 1 << 20
SLICE_ROWS = 10_000
_event: Final = maker(Event)

type Interest = tuple[bytes, bytes, bool, bool, bool]


class ReadLog(Protocol):
    """A callback that reads watch history from the log when it is no longer in memory.

    It returns the changes to a key range from revision ``first`` to ``last``, at most about ``max_rows``. If
    ``previous`` is true, it also returns the range's keys as they were before those changes.
    """

    async def __call__(
        self, key: bytes, range_end: bytes, first: int, last: int, max_rows: int, *, previous: bool
    ) -> tuple[Sequence[Row], dict[bytes, KeyValue]]: ...


class Sink(Protocol):
    """Receives a watch's batches synchronously, on the commit path, so it must be quick."""

    def deliver(self, batch: WatchBatch) -> bool:
        """Accept a batch, or return False if there is no room. The watch then falls behind and must catch up."""
        ...

    def ended(self, error: WatchClosedError) -> None: ...


class WatchRegistry:
    """All open watches, grouped by key range and options, so that each batch is built once per group."""

    def __init__(self, state: State, read_log: ReadLog, clock: Clock) -> None:
        self.state = state
        self.read_log = read_log
        self.clock = clock
        self._groups: dict[Interest, set[StoreWatch]] = {}
        self._closed: WatchClosedError | None = None

    def __len__(self) -> int:
        return sum(len(group) for group in self._groups.values())

    @property
    def behind(self) -> int:
        """The number of unsynced watches, which are catching up from history."""
        return sum(not watch.is_synced for group in self._groups.values() for watch in group)

    def open(self, request: WatchRequest) -> StoreWatch:
        if self._closed is not None:
            raise self._closed
        watch = StoreWatch(self, request)
        self._groups.setdefault(watch.interest, set()).add(watch)
        return watch

    def remove(self, watch: StoreWatch) -> None:
        group = self._groups.get(watch.interest)
        if group is not None:
            group.discard(watch)
            if not group:
                del self._groups[watch.interest]

    def publish(self, commits: Sequence[Commit]) -> None:
        """Deliver newly visible commits to the watches."""
        if not commits or not self._groups:
            return
        keys = sorted({event.kv.key for commit in commits for event in commit.events})
        for interest, group in list(self._groups.items()):
            low, high = bounds(keys, interest[0], interest[1] or interest[0] + b"\0")
            if low == high:
                continue
            events = [event for commit in commits for event in select(interest, commit, -1)]
            if events:
                self._deliver(group, WatchBatch(self.state.revision, events), commits[0].revision)

    @property
    def interests(self) -> set[Interest]:
        return set(self._groups)

    def publish_selected(self, selected: Mapping[Interest, tuple[list[Event], int]]) -> None:
        """Deliver the revision that just became visible, given the events for each of ``interests`` and their size."""
        revision = self.state.revision
        for interest, group in list(self._groups.items()):
            events, size = selected[interest]
            if events:
                batch = WatchBatch(revision, events)
                for watch in list(group):
                    watch.offer(batch, revision, size)

    def tick_progress(self) -> None:
        """Send a progress notification to each watch that wants them and has received nothing since the last tick."""
        for group in list(self._groups.values()):
            for watch in group:
                watch.tick_progress()

    def close(self, error: WatchClosedError) -> None:
        """Close every watch with ``error`` after it has delivered its pending events, and reject new watches."""
        self._closed = error
        for group in list(self._groups.values()):
            for watch in list(group):
                watch.end(error)
        self._groups.clear()

    def _deliver(self, group: set[StoreWatch], batch: WatchBatch, first_revision: int) -> None:
        size = sum(len(event.kv.key) + len(event.kv.value) for event in batch.events)
        for watch in group:
            watch.offer(batch, first_revision, size)


class StoreWatch:
    """An open watch on the embedded engine. It is read by a single task."""

    def __init__(self, hub: WatchRegistry, request: WatchRequest) -> None:
        self.interest: Interest = (
            request.key,
            request.range_end,
            request.no_put,
            request.no_delete,
            request.prev_kv,
        )
        self._hub = hub
        self._wants_progress = request.progress_notify
        self._next_revision = request.start_revision or hub.state.revision + 1
        self._is_synced = self._next_revision > hub.state.revision
        self._queue: deque[tuple[WatchBatch, int]] = deque()
        self._queued_bytes = 0
        self._owes_progress = False
        self._is_quiet = True
        self._end: WatchClosedError | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._sink: Sink | None = None

    def feed(self, sink: Sink) -> None:
        """Push batches to ``sink`` instead of queuing them for ``next``. Call it before yielding to the event loop.

        Nothing is pushed while the watch is unsynced; the sink's owner calls ``catch_up`` until it is synced.
        """
        self._sink = sink

    @property
    def is_synced(self) -> bool:
        """Whether the watch is synced: all events up to the current revision have been delivered or queued."""
        return self._is_synced

    async def next(self) -> WatchBatch:
        while True:
            if self._queue:
                batch, size = self._queue.popleft()
                self._queued_bytes -= size
                return batch
            if self._end is not None:
                raise self._end
            if self._is_synced:
                await self._wait()
                continue
            try:
                missed = await self.catch_up()
            except CompactedError:
                self.cancel()
                raise
            if missed is not None:
                return missed

    @property
    def has_begun(self) -> bool:
        """Whether the store has reached the watch's start revision."""
        return self._next_revision <= self._hub.state.revision + 1

    def request_progress(self) -> None:
        if not self._is_synced:
            self._owes_progress = True
        elif self.has_begun:
            # a watch for the future has nothing to tell yet
            self._push(WatchBatch(self._hub.state.revision, []), 0)

    def cancel(self) -> None:
        self._queue.clear()
        self._queued_bytes = 0
        self._hub.remove(self)
        self.end(WatchClosedError("etcdserver: watch canceled"))

    # called by the hub

    def offer(self, batch: WatchBatch, first_revision: int, size: int) -> None:
        """Deliver or queue a batch of new events whose first revision is ``first_revision``.

        An unsynced watch ignores it.

        ``size`` is the batch's size in bytes. If there is no room, the watch becomes unsynced and must catch up from
        history.
        """
        if not self._is_synced or self._next_revision > batch.revision:
            return
        if self._next_revision > first_revision:
            events = [event for event in batch.events if event.kv.mod_revision >= self._next_revision]
            if not events:
                return
            batch = WatchBatch(batch.revision, events)
        self._is_quiet = False
        if self._sink is not None:
            if not self._sink.deliver(batch):
                self._fall_behind(first_revision)
        elif len(self._queue) >= MAX_QUEUED_BATCHES or self._queued_bytes > MAX_QUEUED_BYTES:
            self._fall_behind(first_revision)
        else:
            self._push(batch, size)

    def _fall_behind(self, revision: int) -> None:
        self._is_synced = False
        self._next_revision = max(self._next_revision, revision)

    def tick_progress(self) -> None:
        if self._wants_progress and self._is_quiet and not self._queue:
            self.request_progress()
        self._is_quiet = True

    def end(self, error: WatchClosedError) -> None:
        if self._end is None and self._sink is not None:
            self._sink.ended(error)
        self._end = self._end or error
        self._wake()

    def _push(self, batch: WatchBatch, size: int) -> None:
        if self._sink is not None:
            self._sink.deliver(batch)
            return
        self._queue.append((batch, size))
        self._queued_bytes += size
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    async def _wait(self) -> None:
        self._waiter = asyncio.get_running_loop().create_future()
        try:
            await self._waiter
        finally:
            self._waiter = None

    # catching up

    async def catch_up(self) -> WatchBatch | None:
        """Read the next slice of history for an unsynced watch, and return its events, or None if it has none.

        When the slice reaches the current revision, the watch becomes synced in the same step, so no event is missed.

        Raises:
            CompactedError: the next revision has been compacted; the caller must cancel the watch.

        """
        state = self._hub.state
        if self._next_revision < state.compact_revision:
            raise CompactedError(state.compact_revision)
        if self._next_revision <= state.floor:
            events, last = await self._slice_of_log()
        else:
            events, last = self._slice_of_memory()
        self._next_revision = last + 1
        self._is_synced = last >= state.revision
        if self._is_synced and self._owes_progress:
            self._owes_progress = False
            if self._sink is None:
                self._push(WatchBatch(state.revision, []), 0)
        if not events:
            if not self._is_synced:
                await TimeSlice(self._hub.clock).wait()
            return None
        self._is_quiet = False
        return WatchBatch(last, events)

    def _slice_of_memory(self) -> tuple[list[Event], int]:
        state = self._hub.state
        events: list[Event] = []
        size = 0
        last = state.revision
        for count, commit in enumerate(state.commits_since(self._next_revision), 1):
            found = select(self.interest, commit, state.compact_revision)
            events += found
            size += sum(len(event.kv.key) + len(event.kv.value) for event in found)
            if count >= SLICE_REVISIONS or size >= SLICE_BYTES:
                last = commit.revision
                break
        return events, last

    async def _slice_of_log(self) -> tuple[list[Event], int]:
        state = self._hub.state
        first, last = self._next_revision, state.floor
        key, range_end, _, _, wants_previous = self.interest
        rows, previous = await self._hub.read_log(key, range_end, first, last, SLICE_ROWS, previous=wants_previous)
        if first < state.compact_revision:
            raise CompactedError(state.compact_revision)
        if len(rows) >= SLICE_ROWS or sum(len(row.key) + len(row.value) for row in rows) >= CHANGES_BYTES:
            last = rows[-1].revision
        events: list[Event] = []
        piece = TimeSlice(self._hub.clock)
        for row in rows:
            if piece.is_used_up():
                await piece.wait()
            event = event_of(row, previous.get(row.key))
            if event.type is EventType.PUT:
                previous[row.key] = event.kv
            else:
                previous.pop(row.key, None)
            events += select(self.interest, Commit(row.revision, [event]), state.compact_revision)
        return events, last


def select(interest: Interest, commit: Commit, compact_revision: int) -> list[Event]:
    """Return the events of ``commit`` that match a watch's key range and filters.

    ``interest`` is the watch's key, range end, and its no-put, no-delete and prev_kv options. Previous values are
    always omitted from a commit at or before ``compact_revision``, since compaction has discarded them.
    """
    key, range_end, no_put, no_delete, wants_previous = interest
    keeps_previous = wants_previous and commit.revision > compact_revision
    events = []
    for event in commit.events:
        if not is_in_range(event.kv.key, key, range_end):
            continue
        if no_put and event.type is EventType.PUT:
            continue
        if no_delete and event.type is EventType.DELETE:
            continue
        events.append(event if keeps_previous or event.prev_kv is None else _event((event.type, event.kv, None)))
    return events
