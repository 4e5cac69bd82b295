"""The watch cache of one resource: its current objects and a ring buffer of recent changes.

It uses one store watch per resource, started on first use. Listeners see every change exactly once, in revision order,
and ``revision`` never runs ahead of them. Reading and attaching a listener are atomic within one event loop iteration.
Upstream counterpart: k8s.io/apiserver/pkg/storage/cacher.
"""

import asyncio
import logging
from bisect import bisect_left
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import TYPE_CHECKING, Any, Protocol

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.concurrency.timeslices import TimeSlice, urgent
from sextant._shared.kube.apimachinery import status
from sextant._systems.etcd.engine import (
    CompactedError,
    Event,
    EventType,
    RangeRequest,
    StoreError,
    Watch,
    WatchBatch,
    WatchClosedError,
    WatchRequest,
    prefix_end,
)
from sextant._systems.kubernetes.apiserver.cache.encodings import EncodingBudget, EncodingCache
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend
from sextant._systems.kubernetes.apiserver.persistence.bulk import FIRST_PAGE_SIZE, map_in_slices, next_page_size
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject
from sextant._systems.kubernetes.apiserver.persistence.keyrange import latest_revision, stored_of
from sextant._systems.kubernetes.apiserver.persistence.keys import namespace_prefix

if TYPE_CHECKING:
    from sextant._shared.wire.http.messages import SharedChunk

# The ring keeps changes for RING_SECONDS; at least the first and at most the second number of them.
RING_MINIMUM, RING_SIZE = 128, 4096
RING_SECONDS = 300.0
# Large objects are not kept so long: beyond this many bytes of them only RING_LEAST changes stay.
RING_BYTES, RING_LEAST = 16 * 1024 * 1024, 16
# Changes older than RING_SECONDS stay only in a ring smaller than this.
AGED_BYTES = 1024 * 1024
# How many revisions of history a starting cache asks the store for, so that watches from recent revisions still work.
HISTORY_REVISIONS = 1000
FRESHNESS_TIMEOUT_SECONDS = 3.0

ADDED, MODIFIED, DELETED = "ADDED", "MODIFIED", "DELETED"
RESTART_SECONDS = 1.0

logger = logging.getLogger("sextant.apiserver.cache.cacher")


class WatchCacheEvent:
    """A watch cache event.

    For DELETED, ``new`` is the last state with the deletion's revision. ``frames`` caches the encoded watch events.
    """

    __slots__ = ("_left", "at", "frames", "new", "old", "revision", "type")

    def __init__(self, type_: str, revision: int, new: StoredObject, old: StoredObject | None, at: float = 0.0) -> None:
        self.type = type_
        self.revision = revision
        self.new = new
        self.old = old
        self.at = at
        self.frames: dict[tuple[str, str], SharedChunk] = {}
        self._left: StoredObject | None = None

    @property
    def left(self) -> StoredObject:
        """Return the object's state before this change, with the change's revision.

        It is sent as a DELETED event to watchers whose selector no longer matches the object.
        """
        if self._left is None:
            assert self.old is not None
            self._left = self.old.at(self.revision)
        return self._left


def _written_by(event: Event) -> StoredObject | None:
    return stored_of(event.kv) if event.type is EventType.PUT else None


class Listener(Protocol):
    """Receives every change of a watch cache. Must not block."""

    def on_change(self, change: WatchCacheEvent) -> None: ...

    def on_reset(self) -> None:
        """Called when a compaction forces the cache to relist.

        The changes delivered afterwards lead to the current state, but may skip intermediate revisions.
        """
        ...


class WatchCache:
    """The watch cache of one resource: the objects under a store key prefix and their recent changes.

    ``spawn`` runs the task that watches the store. ``prepare``, if given, is awaited with each batch of objects read
    from the store, to convert them to the watched API versions.
    """

    def __init__(
        self,
        engine: Backend,
        prefix: bytes,
        clock: Clock,
        spawn: Callable[[Coroutine[Any, Any, None], str], None],
        prepare: Callable[[list[StoredObject]], Awaitable[None]] | None = None,
        *,
        budget: EncodingBudget | None = None,
    ) -> None:
        self._engine = engine
        self._prefix = prefix
        self._clock = clock
        self._spawn = spawn
        self._prepare = prepare
        self._objects: dict[bytes, StoredObject] = {}
        self._keys: list[bytes] = []
        self._ordered: list[StoredObject] = []  # the objects of those keys, so that a snapshot is a slice
        self.encodings = EncodingCache(budget or EncodingBudget(clock), self._objects.get)
        self._ring: deque[WatchCacheEvent] = deque()
        self._ring_bytes = 0
        self._oldest = 0  # every change after this revision is in the ring
        self.revision = 0
        self.first_revision = 1  # no history before this is asked for
        self._listeners: dict[Listener, None] = {}
        self._watch: Watch | None = None
        self._history = HISTORY_REVISIONS
        self._started = False
        self._closed = False
        self._waiters: list[tuple[int, asyncio.Future[None]]] = []
        self._failure: Exception | None = None

    # ------------------------------------------------------------------------------------------------------- reading
    def get(self, key: bytes) -> StoredObject | None:
        return self._objects.get(key)

    def shared(self, stored: StoredObject) -> StoredObject:
        """Return the cache's copy of an object read from the store, whose encodings are kept, or else ``stored``."""
        held = self._objects.get(stored.key)
        return held if held is not None and held.revision == stored.revision and held.value == stored.value else stored

    @property
    def prefix(self) -> bytes:
        return self._prefix

    @property
    def is_closed(self) -> bool:
        return self._closed

    @property
    def count(self) -> int:
        return len(self._keys)

    def snapshot(self, namespace: str = "") -> list[StoredObject]:
        """Return the cached objects in ``namespace`` ("" for all namespaces), in key order."""
        return self.snapshot_below(namespace_prefix(self._prefix, namespace))

    def snapshot_below(self, key_prefix: bytes) -> list[StoredObject]:
        """All objects whose keys start with ``key_prefix``, in key order."""
        first = bisect_left(self._keys, key_prefix)
        last = bisect_left(self._keys, prefix_end(key_prefix))
        return self._ordered[first:last]

    def held(self) -> set[StoredObject]:
        """Return all cached objects: the current ones and those in the change history."""
        return {
            *self._objects.values(),
            *(version for change in self._ring for version in (change.new, change.old) if version),
        }

    def changes_after(self, revision: int) -> list[WatchCacheEvent]:
        """Return the buffered changes after a revision.

        Raises:
            StatusError: 410, the revision is older than the ring buffer.

        """
        if revision < self._oldest:
            raise status.gone_expired(f"too old resource version: {revision} ({self._oldest})")
        found: list[WatchCacheEvent] = []
        for change in reversed(self._ring):
            if change.revision <= revision:
                break
            found.append(change)
        found.reverse()
        return found

    def attach(self, listener: Listener) -> None:
        """Register a listener for all future changes."""
        self._listeners[listener] = None

    def detach(self, listener: Listener) -> None:
        self._listeners.pop(listener, None)

    # --------------------------------------------------------------------------------------------------- being current
    async def ready(self) -> None:
        """Start the cache on first use and wait until it is synced."""
        if not self._started:
            self._started = True
            self._spawn(self._run(), f"watch cache {self._prefix.decode()}")
        if not self.revision:
            await self._wait(1, None)

    async def fresh(self) -> None:
        """Wait until the cache reflects all writes completed before this call (a consistent read)."""
        await self.ready()
        revision = await latest_revision(self._engine)
        if self.revision < revision:
            self.request_progress()
            await self._wait(revision, FRESHNESS_TIMEOUT_SECONDS)

    async def at_least(self, revision: int) -> None:
        """Wait until the watch cache has reached ``revision``.

        Raises:
            StatusError: 504, the wait timed out, as for a revision that the store has not reached.

        """
        await self.ready()
        if self.revision < revision:
            self.request_progress()
            await self._wait(revision, FRESHNESS_TIMEOUT_SECONDS)

    def request_progress(self) -> None:
        if self._watch is not None:
            self._watch.request_progress()

    def close(self) -> None:
        """Stop watching the store. Pending waiters get 503."""
        self._closed = True
        self.encodings.close()
        if self._watch is not None:
            self._watch.cancel()

    async def _wait(self, revision: int, timeout_seconds: float | None) -> None:
        if self._failure is not None:
            raise status.service_unavailable(f"storage is (re)initializing: {self._failure}")
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        waiter = (revision, future)
        self._waiters.append(waiter)
        try:
            async with timeout(self._clock, timeout_seconds):
                await future
        except TimeoutError as exc:
            if self.revision < revision:  # after a stall, the timer and the awaited event come in the same turn
                raise status.too_large_resource_version(revision, self.revision) from exc
        finally:
            if waiter in self._waiters:
                self._waiters.remove(waiter)

    def _advance(self, revision: int) -> None:
        self.revision = max(self.revision, revision)
        due = [future for wanted, future in self._waiters if wanted <= self.revision]
        for future in due:
            if not future.done():
                future.set_result(None)

    # --------------------------------------------------------------------------------------------------------- feeding
    async def _run(self) -> None:
        while True:
            try:
                await self._follow()
            except CompactedError:
                logger.warning("watch cache restarts after a compaction prefix=%s", self._prefix.decode())
                self._reset()
            except status.StatusError as exc:  # an object cannot be converted or decrypted
                await self._recover(exc)
            except StoreError as exc:
                self._fail(exc)
                if self._closed:
                    return
                logger.info("watch cache waits for the store prefix=%s error=%s", self._prefix.decode(), exc)
                await self._resume()

    async def _resume(self) -> None:
        """Wait until the store serves again: etcd has regained its quorum, or the embedded store reopened its log."""
        while not self._closed:
            await self._clock.sleep(RESTART_SECONDS)
            try:
                await latest_revision(self._engine)
            except StoreError as exc:
                self._failure = exc
            else:
                self._history, self._failure = 0, None
                self._reset()
                return

    async def _recover(self, exc: status.StatusError) -> None:
        """Recover from a failure of the cache's list and watch on the store.

        The first retry loads no history, because old revisions may need a removed encryption key or API version.
        """
        logger.warning("watch cache restarts prefix=%s error=%s", self._prefix.decode(), exc)
        self._reset()
        if not self._history:
            self._fail(exc)
            await self._clock.sleep(RESTART_SECONDS)
            self._failure = None
        self._history = 0

    def _fail(self, exc: Exception) -> None:
        self._failure = exc
        for _, future in self._waiters:
            if not future.done():
                future.set_exception(status.service_unavailable(str(exc)))
        for listener in list(self._listeners):
            listener.on_reset()

    async def _follow(self) -> None:
        if self._closed:
            raise WatchClosedError("the watch cache is closed")
        base, present = await self._load()
        if self._closed:
            raise WatchClosedError("the watch cache is closed")
        request = WatchRequest(self._prefix, prefix_end(self._prefix), start_revision=base + 1, progress_notify=True)
        self._watch = watch = await self._engine.watch(request)
        try:
            if base < present:
                watch.request_progress()
            else:
                self._advance(present)
            while True:
                await self._apply(await watch.next(), present)
        finally:
            watch.cancel()
            self._watch = None

    async def _load(self) -> tuple[int, int]:
        """Fill the cache by listing at a slightly older revision, so that it starts with some event history.

        Returns that revision and the store's current one.
        """
        present = await latest_revision(self._engine)
        base = max(present - self._history, min(self.first_revision, present))
        try:
            objects = await self._read(base)
        except CompactedError as error:
            # etcd does not say how far back one may read
            base = error.compact_revision or present
            objects = await self._read(base)
        await self._prepared(objects)
        self._clear_ring()
        self._oldest = base
        await self._replace_all(objects, base)
        self._clear_ring()
        self._oldest = base  # recording may have moved it
        return base, max(base, present)

    def _clear_ring(self) -> None:
        self._ring.clear()
        self._ring_bytes = 0

    async def _read(self, revision: int) -> list[StoredObject]:
        objects: list[StoredObject] = []
        start, limit = self._prefix, FIRST_PAGE_SIZE
        while True:
            request = RangeRequest(start, prefix_end(self._prefix), limit=limit, revision=revision)
            response = await self._engine.range(request)
            page = await map_in_slices(stored_of, response.kvs, self._clock)
            objects += page
            if not response.more:
                return objects
            start, limit = page[-1].key + b"\0", next_page_size(page, response.count - len(page))
            await TimeSlice(self._clock).wait()

    async def _replace_all(self, objects: list[StoredObject], revision: int) -> None:
        """Record the changes from the cached state to a relisted one, so that observers miss nothing."""
        time_slice = TimeSlice(self._clock)
        present = {item.key for item in objects}
        for gone in [held for key, held in self._objects.items() if key not in present]:
            await time_slice.next()
            self._record(WatchCacheEvent(DELETED, revision, gone.at(revision), gone))
        for item in objects:
            await time_slice.next()
            held = self._objects.get(item.key)
            if held is None or held.revision != item.revision:
                self._record(WatchCacheEvent(ADDED if held is None else MODIFIED, item.revision, item, held))

    async def _apply(self, batch: WatchBatch, present: int) -> None:
        with urgent():  # watches and consistent reads wait
            written = await map_in_slices(_written_by, batch.events, self._clock)
            if any(written):
                await self._prepared(filter(None, written))
        time_slice = TimeSlice(self._clock)
        for event, new in zip(batch.events, written, strict=True):
            if not self.revision:  # once the cache has readers, they must not see half a batch
                await time_slice.next()
            change = self._change(event, new)
            if change is not None:
                self._record(change)
        if not batch.events:
            self._trim(self._clock.monotonic())
        # A batch with events vouches for their revisions only; one without vouches for its own.
        reached = batch.events[-1].kv.mod_revision if batch.events else batch.revision
        # Until the state of the start is reached the cache is not ready, whatever it has replayed.
        if self.revision or reached >= present:
            self._advance(reached)

    async def _prepared(self, objects: Iterable[StoredObject]) -> None:
        if self._prepare is not None:
            await self._prepare(list(objects))

    def _change(self, event: Event, new: StoredObject | None) -> WatchCacheEvent | None:
        revision = event.kv.mod_revision
        old = self._objects.get(event.kv.key)
        now = self._clock.monotonic()
        if new is not None:
            return WatchCacheEvent(MODIFIED if old is not None else ADDED, revision, new, old, now)
        return None if old is None else WatchCacheEvent(DELETED, revision, old.at(revision), old, now)

    def _record(self, change: WatchCacheEvent) -> None:
        self._update_objects(change)
        self._ring.append(change)
        self._ring_bytes += len(change.new.value)
        self._trim(change.at)
        for listener in list(self._listeners):
            listener.on_change(change)
        # Everybody has been told: what was encoded for it is not kept for the ring's lifetime.
        change.frames.clear()

    def _update_objects(self, change: WatchCacheEvent) -> None:
        key = change.new.key
        index = bisect_left(self._keys, key)
        if change.old is None:
            self._keys.insert(index, key)
            self._ordered.insert(index, change.new)
            self._objects[key] = change.new
            return
        self.encodings.forget(change.old)
        if change.type == DELETED:
            del self._objects[key], self._keys[index], self._ordered[index]
        else:
            self._objects[key] = self._ordered[index] = change.new

    def _trim(self, now: float) -> None:
        ring = self._ring
        while (
            len(ring) > RING_SIZE
            or ((len(ring) > RING_MINIMUM or self._ring_bytes > AGED_BYTES) and ring[0].at < now - RING_SECONDS)
            or (len(ring) > RING_LEAST and self._ring_bytes > RING_BYTES)
        ):
            dropped = ring.popleft()
            self._ring_bytes -= len(dropped.new.value)
            self._oldest = dropped.revision

    def _reset(self) -> None:
        self.revision = 0
        for listener in list(self._listeners):
            listener.on_reset()
