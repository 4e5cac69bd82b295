"""Resumable watches, multiplexed on one stream. After a disconnect, each resumes from its last revision.

Events are delivered once, in revision order, in whole revisions. A watch with a slow reader is cancelled on the server
and reopened later, so that it blocks no other watch and buffers stay bounded. Idle watches get periodic progress
notifications, so that they can resume after a compaction.

Older etcd versions send progress before the events that it covers (etcd#15220), which would lose them. On those, a
watch that requests progress switches to watching all keys and filters locally, so that event revisions show its
progress. Once they have caught up, such watches share one watch on the server, so that each event is sent only once.
"""

import asyncio
import logging
import re
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from types import TracebackType
from typing import Any, Self

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.timeslices import TimeSlice, urgent
from sextant._shared.wire.grpc import ClientCall, GrpcError, Status
from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.engine import CompactedError, Event, StoreError, WatchBatch, WatchClosedError, WatchRequest
from sextant._systems.etcd.errors import Code, CodedError, Reason, RefusedError
from sextant._systems.etcd.etcd_client.calls import RetryingCaller
from sextant._systems.etcd.etcd_client.errors import UnavailableError, is_transient, store_error
from sextant._systems.etcd.etcd_client.tasks import Spawn
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.messages import SCHEMA, messages_of
from sextant._systems.etcd.mvcc import EMPTY_REVISION, Commit
from sextant._systems.etcd.ranges import TO_THE_END, is_in_range
from sextant._systems.etcd.watchable_store import select

MAX_QUEUED_BYTES = 4 << 20
WATCHES_PER_STREAM = 100
PROGRESS_AGAIN_SECONDS = 0.1
# how much of the history a silent watch may need; shorter than what anybody keeps
PROGRESS_SECONDS = 60.0
_LARGE_RESPONSE_BYTES = 256 << 10
_METHOD = "/etcdserverpb.Watch/Watch"
_REQUEST = SCHEMA["WatchRequest"]
_RESPONSE = SCHEMA["WatchResponse"]
NO_ID = -1
# revision 1 is that of the empty store
FIRST_CHANGE = EMPTY_REVISION + 1
_STATUS = "etcdserverpb.Maintenance/Status"
_LOGGER = logging.getLogger("sextant.store.client")


class ClientWatch:
    """A watch opened by the etcd client. One task reads it, with ``next`` or ``async for``."""

    def __init__(self, session: WatchSession, watch_id: int, request: WatchRequest) -> None:
        self._session = session
        self.id = watch_id
        self.request = request
        self.next_revision = request.start_revision
        self.owes_progress = False
        self._owed_revision = 0
        self.is_lagging = False
        self.is_opened = False
        self.starts_exactly = False
        self.wants_progress = request.progress_notify
        self.hears_all = False
        self.followers: list[ClientWatch] = []
        """The watches that get their events from this one's responses, and have no watch on the server."""
        self.source: ClientWatch | None = None
        """The watch among whose ``followers`` this one is."""
        self.was_denied = False
        self._queue: deque[tuple[WatchBatch, int]] = deque()
        self._queued_bytes = 0
        self._parts: list[Event] = []
        self._end: StoreError | None = None
        self._wake = asyncio.Event()
        self._interest = (request.key, request.range_end, request.no_put, request.no_delete, request.prev_kv)

    async def next(self) -> WatchBatch:
        """Wait for and return the watch's next batch of events.

        Raises:
            CompactedError: the revisions that come next have been compacted away; the watch is over.
            WatchClosedError: it was cancelled, or the client closed.

        """
        while not self._queue:
            if self._end is not None:
                raise self._end
            if self.is_lagging:
                self._session.resume(self)
            self._wake.clear()
            await self._wake.wait()
        batch, size = self._queue.popleft()
        self._queued_bytes -= size
        return batch

    def request_progress(self) -> None:
        """Request a progress notification: an empty batch with the revision up to which all was delivered.

        That revision is at least the newest one that the client had seen at the time of the request.
        """
        self.owes_progress = self.wants_progress = True
        self._owed_revision = self._session.newest_revision
        self._session.ask_progress(self)

    def cancel(self) -> None:
        if self._end is None:
            self.end(WatchClosedError("etcdserver: watch canceled"))
            self._session.drop(self)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchBatch:
        try:
            return await self.next()
        except WatchClosedError:
            raise StopAsyncIteration from None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        self.cancel()

    # for the session

    @property
    def is_over(self) -> bool:
        return self._end is not None

    def take(self, fields: Fields) -> bool:
        """Buffer the events of the WatchResponse ``fields`` for the reader, and for those of the followers.

        Returns False if the reader is too far behind.
        """
        self._parts += [convert.event_of(event) for event in fields.get("events", ())]
        if fields.get("fragment"):
            return True
        events, self._parts = self._parts, []
        if events and self.followers:
            self._pass_on(events)
        return self.deliver(events)

    def _pass_on(self, events: list[Event]) -> None:
        """Give the followers their events. Most have none, and only move on."""
        keys = sorted(event.kv.key for event in events)
        following = events[-1].kv.mod_revision + 1
        for follower in list(self.followers):
            request = follower.request
            first = bisect_left(keys, request.key)
            has_events = first < len(keys) and is_in_range(keys[first], request.key, request.range_end)
            if has_events or follower.owes_progress:
                if not follower.deliver(events):
                    self._session.pause(follower)
            else:
                follower.next_revision = max(follower.next_revision, following)

    def deliver(self, events: list[Event]) -> bool:
        """Buffer the events of whole revisions that are new to the reader. Returns False if it is too far behind."""
        events = [event for event in events if event.kv.mod_revision >= self.next_revision]
        if events:
            last = events[-1].kv.mod_revision
            self.next_revision = last + 1
            if self.hears_all:
                events = select(self._interest, Commit(last, events), 0)
            if events:
                size = sum(len(event.kv.key) + len(event.kv.value) + 100 for event in events)
                self._push(WatchBatch(last, events), size)
            self._answer(last)
        return self._queued_bytes <= MAX_QUEUED_BYTES

    def progressed(self, revision: int, *, is_asked: bool) -> None:
        """Handle a progress notification, which says that all events up to ``revision`` have been received.

        ``is_asked`` is true if it answers a progress request, and false if it is one of the server's periodic ones.
        """
        if is_asked and self.hears_all:
            if max(self.next_revision, FIRST_CHANGE) <= revision:
                # told too early; it will be asked again
                return
            if self.next_revision > self.request.start_revision:
                revision = self.next_revision - 1
        if self.next_revision > revision + 1:
            # what it waits for is in the future
            return
        self.next_revision = revision + 1
        if is_asked:
            self._answer(revision)
        elif self.request.progress_notify:
            self._push(WatchBatch(revision, []), 0)

    def _answer(self, revision: int) -> None:
        """Deliver a progress notification if one was requested and ``revision`` is recent enough."""
        if self.owes_progress and revision >= self._owed_revision:
            self.owes_progress = False
            self._push(WatchBatch(revision, []), 0)

    def lost(self) -> None:
        """Discard partially received data after the stream broke."""
        self._parts.clear()
        self.is_opened = False

    def end(self, error: StoreError) -> None:
        self._end = self._end or error
        self._wake.set()

    def _push(self, batch: WatchBatch, size: int) -> None:
        self._queue.append((batch, size))
        self._queued_bytes += size
        self._wake.set()


class WatchOpener(Coroutine[Any, Any, ClientWatch]):
    """A watch to be opened: ``async with`` opens it and cancels it on exit; ``await`` only opens it."""

    def __init__(self, opening: Coroutine[Any, Any, ClientWatch]) -> None:
        self._opening = opening
        self._watch: ClientWatch | None = None

    async def __aenter__(self) -> ClientWatch:
        self._watch = await self._opening
        return self._watch

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._watch is not None:
            self._watch.cancel()

    def __await__(self) -> Generator[Any, Any, ClientWatch]:
        return self._opening.__await__()

    def send(self, value: Any) -> Any:
        return self._opening.send(value)

    def throw(self, *error: Any) -> Any:
        return self._opening.throw(*error)

    def close(self) -> None:
        self._opening.close()


class WatchSession:
    """One watch stream and its watches. It reconnects, with failover, until the last watch is cancelled."""

    def __init__(self, calls: RetryingCaller, spawn: Spawn) -> None:
        self._calls = calls
        self._spawn = spawn
        self._watches: dict[int, ClientWatch] = {}
        self._last_id = 0
        self._call: ClientCall | None = None
        self._is_running = False
        self._is_asking = False
        self._outbox: deque[Fields] = deque()
        self._has_mail = asyncio.Event()
        self._creating: deque[int] = deque()
        """The ids of watches awaiting their create response. Responses arrive in request order."""
        self._version = ""
        self._tells_early = False
        self._shared: dict[bool, ClientWatch] = {}
        """The watch of all keys that others follow, by their ``prev_kv`` option."""

    def __len__(self) -> int:
        return len(self._watches)

    @property
    def newest_revision(self) -> int:
        return self._calls.newest_revision

    def open(self, request: WatchRequest) -> ClientWatch:
        self._last_id += 1
        watch = self._watches[self._last_id] = ClientWatch(self, self._last_id, request)
        self._create(watch)
        if not self._is_running:
            self._is_running = True
            self._spawn(self._run(), name="etcd watches")
        return watch

    def close(self, error: StoreError) -> None:
        for watch in list(self._watches.values()):
            watch.end(error)
        self._watches.clear()
        self._shared.clear()

    # for the watches

    def drop(self, watch: ClientWatch) -> None:
        if self._watches.pop(watch.id, None) is not None:
            self._cancel_on_server(watch)
            if not self._watches and self._call is not None:
                self._call.cancel()

    def pause(self, watch: ClientWatch) -> None:
        """Stop the events of a watch whose reader is too far behind."""
        watch.is_lagging = True
        watch.is_opened = False  # progress is not its own: it will be told again what came since
        self._cancel_on_server(watch)

    def resume(self, watch: ClientWatch) -> None:
        """Reopen a watch from its next revision, as when its slow reader has caught up."""
        watch.is_lagging = False
        watch.lost()
        self._renumber(watch)
        self._create(watch)

    def ask_progress(self, watch: ClientWatch) -> None:
        if self._tells_early and not watch.hears_all and not watch.is_lagging:
            self._post({"cancel_request": {"watch_id": watch.id}})
            self.resume(watch)
        self._post({"progress_request": {}})
        if not self._is_asking:
            self._is_asking = True
            self._spawn(self._keep_asking(), name="etcd progress")

    async def _keep_asking(self) -> None:
        """Repeat a pending progress request, since a server with unsynced watches drops it."""
        try:
            while True:
                await self._calls.clock.sleep(PROGRESS_AGAIN_SECONDS)
                if not any(watch.owes_progress for watch in self._watches.values()):
                    return
                self._post({"progress_request": {}})
        finally:
            self._is_asking = False

    # sharing a watch of all keys

    def _share(self, watch: ClientWatch) -> None:
        """Make a watch of all keys the shared one, or a follower of that if it would then miss no event."""
        source = self._shared.setdefault(watch.request.prev_kv, watch)
        if source is not watch and watch.next_revision >= source.next_revision:
            self._cancel_on_server(watch)
            self._renumber(watch)
            watch.source = source
            source.followers.append(watch)

    def _unshare(self, watch: ClientWatch) -> None:
        """Detach a watch from its source, and reopen its followers on the server."""
        if watch.source is not None:
            watch.source.followers.remove(watch)
            watch.source = None
        elif self._shared.get(watch.request.prev_kv) is watch:
            del self._shared[watch.request.prev_kv]
            followers, watch.followers = watch.followers, []
            for follower in followers:
                follower.source = None
                self.resume(follower)

    # the stream

    def _renumber(self, watch: ClientWatch) -> None:
        """Give a watch a new id, so that responses for its former one are ignored."""
        self._watches.pop(watch.id, None)
        self._last_id += 1
        watch.id = self._last_id
        self._watches[watch.id] = watch

    def _cancel_on_server(self, watch: ClientWatch) -> None:
        if watch.source is None:
            self._post({"cancel_request": {"watch_id": watch.id}})
        self._unshare(watch)

    def _create(self, watch: ClientWatch) -> None:
        watch.hears_all = self._tells_early and watch.wants_progress
        self._creating.append(watch.id)
        self._post(self._creation(watch))

    @staticmethod
    def _creation(watch: ClientWatch) -> Fields:
        """Return the fields of a watch's WatchCreateRequest.

        It normally starts one revision early, and the client drops that revision's events. A watch that started at a
        future revision would block etcd's progress notifications for the whole stream.
        """
        fields = convert.watch_fields(watch.request)
        start = watch.next_revision if watch.starts_exactly else max(1, watch.next_revision - 1)
        fields |= {"watch_id": watch.id, "start_revision": start, "fragment": True, "progress_notify": True}
        if watch.hears_all:
            fields |= {"key": b"\0", "range_end": TO_THE_END, "filters": []}
        return {"create_request": fields}

    async def _learn_version(self) -> None:
        """Check the server's version to learn whether its progress notifications are reliable.

        They are not relied on if the server tells its version only to root.
        """
        try:
            reply = await self._calls.call(f"/{_STATUS}", messages_of(_STATUS), {}, is_read=True)
        except UnavailableError as error:
            # as if the stream had broken
            raise GrpcError(Status.UNAVAILABLE, str(error)) from error
        except RefusedError as error:
            if error.reason is not Reason.PERMISSION_DENIED:
                raise
            self._version, self._tells_early = "unknown", True
            return
        self._version = reply.get("version", "") or "unknown"
        self._tells_early = tells_progress_early(self._version)

    def _post(self, fields: Fields) -> None:
        self._outbox.append(fields)
        self._has_mail.set()

    async def _run(self) -> None:
        backoff = Backoff(0.02, 1.0, jitter=0.5)
        try:
            while self._watches:
                try:
                    await self._serve(backoff.reset)
                except GrpcError as error:
                    if not self._may_go_on(error):
                        self.close(store_error(error))
                        return
                    if self._watches and not backoff.attempts:
                        _LOGGER.warning("watches are interrupted: %s", error)
                except StoreError as error:
                    self.close(error)
                    return
                if self._watches:
                    await self._calls.clock.sleep(backoff.next())
        finally:
            self._is_running = False

    def _may_go_on(self, error: GrpcError) -> bool:
        lost = (Status.CANCELLED, Status.INTERNAL, Status.UNKNOWN)
        return is_transient(error) or self._calls.wants_token(error) or error.code in lost

    async def _serve(self, succeeded: Callable[[], None]) -> None:
        """Open the watch stream, create every watch on it, and dispatch responses until the stream breaks.

        ``succeeded`` is called to report that the stream works.
        """
        if not self._version:
            await self._learn_version()
        async with self._calls.stream(_METHOD) as call:
            self._call = call
            for source in list(self._shared.values()):
                self._unshare(source)
            self._outbox.clear()
            self._creating.clear()
            for watch in self._watches.values():
                watch.lost()
                if not watch.is_lagging:
                    self._create(watch)
            sending = asyncio.ensure_future(self._send(call))
            try:
                async for message in call:
                    succeeded()
                    await self._give_way_if_large(message)
                    fields = _RESPONSE.decode(message)
                    await self._give_way_if_large(message)
                    self._take(fields)
            except GrpcError:
                if self._watches:
                    raise
                # ended here, with the last watch: no fault of the member
            finally:
                self._call = None
                sending.cancel()
                await asyncio.wait([sending])

    async def _give_way_if_large(self, message: bytes) -> None:
        """A watch's history comes as a run of fragments, each up to the server's limit on requests."""
        if len(message) > _LARGE_RESPONSE_BYTES:
            with urgent():  # the stream's other watches wait
                await TimeSlice(self._calls.clock).wait()

    async def _send(self, call: ClientCall) -> None:
        while True:
            while self._outbox:
                await call.send(_REQUEST.encode(self._outbox.popleft()))
            self._has_mail.clear()
            try:
                async with timeout(self._calls.clock, PROGRESS_SECONDS):
                    await self._has_mail.wait()
            except TimeoutError:
                if not self._tells_early:
                    self._post({"progress_request": {}})

    def _take(self, fields: Fields) -> None:
        revision, watch_id = fields.get("header", {}).get("revision", 0), fields.get("watch_id", 0)
        if watch_id == NO_ID and not fields.get("created"):
            for watch in list(self._watches.values()):
                if watch.is_opened and (watch.hears_all or not self._tells_early):
                    watch.progressed(revision, is_asked=True)
            return
        if fields.get("created") and self._creating:
            created = self._creating.popleft()
            # a refused one is told without its number
            watch_id = created if watch_id == NO_ID else watch_id
        known = self._watches.get(watch_id)
        if known is None or known.is_lagging:
            return
        if fields.get("canceled"):
            self._canceled(known, fields)
        elif fields.get("created"):
            known.is_opened = True
            known.was_denied = False
        elif fields.get("events") or fields.get("fragment"):
            if not known.take(fields):
                self.pause(known)
            elif known.hears_all and not fields.get("fragment"):
                self._share(known)
        else:
            for watch in (known, *known.followers):
                watch.progressed(revision, is_asked=False)

    def _canceled(self, watch: ClientWatch, fields: Fields) -> None:
        self._unshare(watch)
        if 0 < fields.get("compact_revision", 0) <= watch.next_revision and not watch.starts_exactly:
            # only what it has seen already is compacted away
            watch.starts_exactly = True
            self.resume(watch)
            return
        if fields.get("created") and self._may_be_for_token(watch, _reason(fields)):
            raise GrpcError(Status.UNAUTHENTICATED, _reason(fields))
        self._over(watch, _refusal(fields))

    def _may_be_for_token(self, watch: ClientWatch, reason: str) -> bool:
        """Whether a watch failure may be due to an expired token, so that a new stream could succeed.

        Older etcd versions report an expired stream token as permission denied.
        """
        if self._calls.has_credentials and reason == Reason.PERMISSION_DENIED.text and not watch.was_denied:
            watch.was_denied = True
            return True
        return self._calls.wants_token(GrpcError(Status.UNKNOWN, reason))

    def _over(self, watch: ClientWatch, error: StoreError) -> None:
        self._watches.pop(watch.id, None)
        watch.end(error)


def tells_progress_early(version: str) -> bool:
    """Whether this etcd version may send a progress notification before the events that it covers."""
    numbers = tuple(int(number) for number in re.findall(r"\d+", version)[:3])
    return numbers < (3, 4, 31) or (3, 5) <= numbers < (3, 5, 13) if numbers else False


def _reason(fields: Fields) -> str:
    """Return a watch response's cancel reason, without the ``rpc error`` prefix that some etcd versions add."""
    return re.sub(r"^rpc error: code = \w+ desc = ", "", fields.get("cancel_reason", ""))


def _refusal(fields: Fields) -> StoreError:
    """Convert the response with which the server cancelled a watch to a store error."""
    reason = _reason(fields)
    if fields.get("compact_revision") or reason == str(CompactedError(0)):
        return CompactedError(fields.get("compact_revision", 0))
    if reason:
        return store_error(GrpcError(Status.UNKNOWN, reason))
    return CodedError(Code.UNAVAILABLE, "etcdserver: watch canceled by the server")
