"""Copies the history between the API servers of a shared store, through that store.

Each server writes its records in batches to one key, and follows that key's revisions. The store thus holds a batch
only until its next compaction, and the key's version tells a server whether it has missed one.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Sequence
from typing import Final

import msgspec

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.changes import Change, ChangeList, Gap
from sextant._systems.etcd.engine import (
    CompactedError,
    Engine,
    KeyValue,
    PutRequest,
    RangeRequest,
    StoreError,
    WatchRequest,
)
from sextant._systems.kubernetes.apiserver.history.archive import ArchiveError, Position, Query
from sextant._systems.kubernetes.apiserver.history.recorder import Recorder

KEY: Final = b"/sextant/history/v1/batch"
RETRY_SECONDS: Final = 2.0
_PUT_SECONDS: Final = 5.0
_BATCH_BYTES: Final = 512 << 10
_MAX_UNSENT_BYTES: Final = 8 << 20

_log = logging.getLogger("sextant.apiserver")


class _Batch(ChangeList, frozen=True):
    purge: Query | None = None


class Replicator:
    """Sends one server's records to the others, and archives theirs."""

    def __init__(self, engine: Engine, recorder: Recorder, clock: Clock) -> None:
        self._engine, self._recorder, self._clock = engine, recorder, clock
        self._unsent: deque[bytes] = deque()
        self._unsent_bytes = 0
        self._gaps: dict[str, Gap] = {}
        self._position: Position | None = None
        self._is_due = asyncio.Event()
        self._sending = asyncio.Lock()

    def publish(self, changes: Sequence[Change], gaps: Sequence[Gap]) -> None:
        """Queue records for the other servers. Those past the queue's limit are reported to them as a gap."""
        for gap in gaps:
            self._add_gap(gap)
        for change in changes:
            if self._unsent_bytes > _MAX_UNSENT_BYTES:
                self._add_gap(Gap(change.time, change.time, "an API server could not share its changes"))
            else:
                self._unsent.append(msgspec.json.encode(change))
                self._unsent_bytes += len(self._unsent[-1])
        self._is_due.set()

    async def send_continually(self) -> None:
        while True:
            await self._is_due.wait()
            if not await self.send():
                await self._clock.sleep(RETRY_SECONDS)

    async def send(self) -> bool:
        """Write the queued records to the store, and return whether it took them all."""
        async with self._sending:
            while self._unsent or self._gaps:
                batch, gaps = self._next_batch(), dict(self._gaps)
                value = b'{"items":[%b],"gaps":%b}' % (b",".join(batch), msgspec.json.encode(list(gaps.values())))
                try:
                    async with timeout(self._clock, _PUT_SECONDS):
                        await self._engine.put(PutRequest(KEY, value))
                except (StoreError, TimeoutError) as error:
                    _log.info("changes are not shared with the other API servers, trying again: %r", error)
                    return False
                self._unsent_bytes -= sum(len(self._unsent.popleft()) for _ in batch)
                self._gaps = {reason: gap for reason, gap in self._gaps.items() if gaps.get(reason) != gap}
            self._is_due.clear()
            return True

    async def share_purge(self, query: Query) -> None:
        """Have every server purge its archive, after the records that this one has yet to send."""
        if not await self.send():
            raise ArchiveError("the other API servers cannot be reached through the store")
        await self._engine.put(PutRequest(KEY, msgspec.json.encode(_Batch(purge=query))))

    async def follow(self) -> None:
        """Archive every batch, beginning after the last one that the archive has."""
        async for attempt in every(
            RETRY_SECONDS,
            "history replication",
            self._clock,
            _log,
            first_after=0,
            complaint="the other API servers' changes are not read, trying again",
            level=logging.DEBUG,
        ):
            with attempt:
                await self._follow()

    def _add_gap(self, gap: Gap) -> None:
        self._gaps[gap.reason] = Gap(self._gaps.get(gap.reason, gap).start, gap.end, gap.reason)

    def _next_batch(self) -> list[bytes]:
        batch, room = [], _BATCH_BYTES
        for record in self._unsent:
            batch.append(record)
            if (room := room - len(record)) < 0:
                break
        return batch

    async def _follow(self) -> None:
        stored = await asyncio.to_thread(self._recorder.archive.position)
        position = self._position or stored
        current = await self._engine.range(RangeRequest(KEY))
        latest = current.kvs[0] if current.kvs else None
        if latest is None or latest.mod_revision < position.revision or latest.version < position.version:
            position = Position()  # the store is new, or was restored from a backup
        self._position = position
        is_current = latest is None or latest.mod_revision == position.revision
        try:
            await self._watch(current.revision + 1 if is_current else position.revision + 1)
        except CompactedError as error:
            if latest and self._position.revision < latest.mod_revision < error.compact_revision:
                await self._receive(latest)
            await self._watch(error.compact_revision)

    async def _watch(self, revision: int) -> None:
        watch = await self._engine.watch(WatchRequest(KEY, start_revision=revision, no_delete=True))
        try:
            while True:
                for event in (await watch.next()).events:
                    await self._receive(event.kv)
        finally:
            watch.cancel()

    async def _receive(self, entry: KeyValue) -> None:
        last, now = self._position or Position(), meta.rfc3339_micro(self._clock.now())
        since = last.time or meta.rfc3339_micro(0)
        try:
            batch = msgspec.json.decode(entry.value, type=_Batch)
        except msgspec.DecodeError:
            batch = _Batch(gaps=[Gap(since, now, "another API server's changes could not be decoded")])
        if batch.purge:
            await self._recorder.flush()
            await asyncio.to_thread(self._recorder.archive.purge, batch.purge)
        gaps = list(batch.gaps)
        if entry.version > last.version + 1:
            end = batch.items[0].time if batch.items else now
            gaps.append(Gap(min(since, end), end, "this API server was not running or not connected to the store"))
        self._position = Position(entry.mod_revision, entry.version, batch.items[-1].time if batch.items else now)
        await self._recorder.store(batch.items, gaps, self._position)
