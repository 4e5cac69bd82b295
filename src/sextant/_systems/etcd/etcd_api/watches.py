"""The gRPC Watch service: many watches on one stream, with no task while they stay synced.

Each watch's responses are ordered: created, events, cancelled. A revision is never split unless the client requested
fragments. If the client reads too slowly, its watches become unsynced and catch up from history at its pace, so buffers
stay bounded.
"""

import asyncio
from collections import deque
from collections.abc import Container, Coroutine
from typing import Any, Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.wire.grpc import GrpcError, Status, StreamCall, frame
from sextant._shared.wire.proto.codec import Fields, ProtoError, encode_varint
from sextant._systems.etcd.auth.access import Caller
from sextant._systems.etcd.engine import CompactedError, StoreError, WatchBatch, WatchClosedError
from sextant._systems.etcd.errors import Reason, RefusedError, code_of
from sextant._systems.etcd.etcd_api.context import ApiContext
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.encode import Headers, event_field
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.ranges import TO_THE_END
from sextant._systems.etcd.watchable_store import StoreWatch

NO_ID: Final = -1
# of a stream's bytes that its client has not taken, beyond which its watches fall behind
MAX_PENDING_BYTES: Final = 1 << 20
# etcd's: the largest request and its overhead
FRAGMENT_BYTES: Final = 2 << 20
REMEMBERED_BATCHES: Final = 16
REMEMBERED_IDS: Final = 16
# a batch with more events is encoded over several turns of the event loop
SLICE_EVENTS: Final = 4096

_REQUEST: Final = SCHEMA["WatchRequest"]
_RESPONSE: Final = SCHEMA["WatchResponse"]


class EncodedBatch:
    """An encoded watch batch, shared by all watches that receive it."""

    def __init__(self, batch: WatchBatch, header: bytes) -> None:
        # holding the batch keeps its id its own
        self.batch = batch
        self.fields = [event_field(event) for event in batch.events]
        self.header = header
        self.events = b"".join(self.fields)
        self._framed: dict[int, bytes] = {}

    def framed(self, watch_id: int) -> bytes:
        """Return the batch as a gRPC-framed watch response for ``watch_id``.

        The result is cached, since many streams use the same few ids.
        """
        known = self._framed.get(watch_id)
        if known is None:
            known = frame(b"".join((self.header, watch_field(watch_id), self.events)))
            if len(self._framed) < REMEMBERED_IDS:
                self._framed[watch_id] = known
        return known


class _LargeBatch:
    """A batch that the watches which receive it encode together, a slice at a time."""

    def __init__(self, batch: WatchBatch) -> None:
        self._batch = batch
        self._done = 0
        self.parts: list[bytes] = []
        self.users = 0

    def advance(self) -> bool:
        """Encode the next slice, and return whether there was one."""
        events = self._batch.events[self._done : self._done + SLICE_EVENTS]
        if events:
            self.parts += _parts([event_field(event) for event in events])
            self._done += len(events)
        return bool(events)


class EventEncoder:
    """Encodes watch batches, caching the most recent ones."""

    def __init__(self, headers: Headers) -> None:
        self._headers = headers
        self._encoded: dict[int, EncodedBatch] = {}
        self._order: deque[int] = deque()
        self._large: dict[int, _LargeBatch] = {}

    async def in_slices(self, batch: WatchBatch, clock: Clock) -> list[bytes]:
        """Encode the events of a large batch as fragments, without stalling the event loop."""
        large = self._large.setdefault(id(batch), _LargeBatch(batch))
        large.users += 1
        try:
            while large.advance():
                await TimeSlice(clock).wait()
        finally:
            large.users -= 1
            if not large.users:
                del self._large[id(batch)]
        return large.parts

    def __call__(self, batch: WatchBatch) -> EncodedBatch:
        known = self._encoded.get(id(batch))
        if known is None:
            known = self._encoded[id(batch)] = EncodedBatch(batch, self._headers.field(batch.revision))
            self._order.append(id(batch))
            if len(self._order) > REMEMBERED_BATCHES:
                del self._encoded[self._order.popleft()]
        return known


def watch_field(watch_id: int) -> bytes:
    return b"\x10" + encode_varint(watch_id) if watch_id else b""


class WatchService:
    def __init__(self, api: ApiContext) -> None:
        self._api = api
        self._encode = EventEncoder(api.headers)

    def open(self, call: StreamCall, caller: Caller) -> WatchStream:
        return WatchStream(self._api, call, caller, self._encode)


def refusal(api: ApiContext, caller: Caller, fields: Fields, taken: Container[int]) -> str:
    """Return the reason for rejecting the WatchCreateRequest ``fields``, or "" if it is acceptable.

    ``taken`` holds the watch ids in use on the stream. A rejection leaves the stream open.
    """
    key, range_end = fields.get("key") or b"\0", fields.get("range_end", b"")
    try:
        api.access.require_read(caller, key, range_end)
    except RefusedError as exc:
        # etcd tells the code only here, in the words of Go's errors
        code = "".join(word.capitalize() for word in exc.reason.code.name.split("_"))
        return f"rpc error: code = {code} desc = {exc}"
    if fields.get("start_revision", 0) < 0:
        return str(CompactedError(0))
    if range_end and range_end != TO_THE_END and key >= range_end:
        return Reason.EMPTY_WATCH_RANGE.text
    if fields.get("watch_id", 0) in taken and fields.get("watch_id", 0):
        return "mvcc: duplicate watch ID provided on the WatchStream"
    return ""


class WatchStream:
    """One gRPC watch stream, driven by transport callbacks."""

    def __init__(self, api: ApiContext, call: StreamCall, caller: Caller, encode: EventEncoder) -> None:
        self._api = api
        self._call = call
        self._caller = caller
        self._encode = encode
        self._watches: dict[int, ServerWatch] = {}
        self._next_id = 0
        self._owes_progress = False
        self._room: asyncio.Event | None = None

    # CallCallbacks

    def on_message(self, message: bytes) -> None:
        try:
            fields = _REQUEST.decode(message)
            if (create := fields.get("create_request")) is not None:
                self._create(create)
            elif (cancel := fields.get("cancel_request")) is not None:
                self._cancel(cancel.get("watch_id", 0))
            elif "progress_request" in fields:
                self._owes_progress = True
                self.tell_progress()
        except ProtoError as mistake:
            self._call.fail(GrpcError(Status.INTERNAL, str(mistake)))
        except StoreError as exc:
            self._call.fail(GrpcError(Status(code_of(exc)), str(exc)))

    def on_half_close(self) -> None:
        """Keep the watches, as etcd does: the client has only stopped sending requests."""

    def on_end(self, error: GrpcError | None) -> None:
        del error
        watches, self._watches = self._watches, {}
        for watch in watches.values():
            watch.stop()
        if self._room is not None:
            self._room.set()

    def on_writable(self) -> None:
        if self._room is not None:
            self._room.set()

    # for the watches

    @property
    def has_room(self) -> bool:
        return self._call.pending <= MAX_PENDING_BYTES and not self._call.is_done

    async def wait_for_room(self) -> None:
        """Wait until the stream's send buffer has mostly drained, or the call has ended."""
        while self._call.pending > MAX_PENDING_BYTES and not self._call.is_done:
            if self._room is None or self._room.is_set():
                self._room = asyncio.Event()
            self._call.watch_writable()
            await self._room.wait()

    def send_events(self, watch_id: int, batch: WatchBatch, *, in_fragments: bool) -> None:
        encoded = self._encode(batch)
        if not (in_fragments and len(encoded.events) >= FRAGMENT_BYTES and len(encoded.fields) > 1):
            self._call.send_framed(encoded.framed(watch_id))
            return
        self._send_fragments(encoded.header + watch_field(watch_id), _parts(encoded.fields))

    def _send_fragments(self, start: bytes, parts: list[bytes]) -> None:
        for part in parts[:-1]:
            self._call.send(b"%b\x38\x01%b" % (start, part))
        self._call.send(start + parts[-1])

    async def encode_large(self, batch: WatchBatch) -> list[bytes]:
        return await self._encode.in_slices(batch, self._api.engine.clock)

    def send_large(self, watch_id: int, revision: int, parts: list[bytes], *, in_fragments: bool) -> None:
        """Send what ``encode_large`` returned. A ``revision`` of 0 stands for the store's current one."""
        start = self._api.headers.field(revision or self._api.engine.revision) + watch_field(watch_id)
        if in_fragments and sum(len(part) for part in parts) >= FRAGMENT_BYTES:
            self._send_fragments(start, parts)
        else:
            self._call.send(b"".join([start, *parts]))

    def send_history(self, watch_id: int, batch: WatchBatch, *, in_fragments: bool) -> None:
        """Send a batch of past events to a watch that is catching up.

        The header has the store's current revision, which shows how far the watch lags. With ``in_fragments``, a large
        batch is split into several responses, as the watch's ``fragment`` option allows.
        """
        self.send_events(watch_id, WatchBatch(self._api.engine.revision, batch.events), in_fragments=in_fragments)

    def send(self, watch_id: int, revision: int | None = None, **fields: object) -> None:
        self._call.send(_RESPONSE.encode({"header": self._api.header(revision), "watch_id": watch_id, **fields}))

    def tell_progress(self) -> None:
        """Answer a progress request once all watches of the stream are synced.

        It is delayed while a watch starts at a future revision, which must not be told an earlier one.
        """
        if self._owes_progress and all(watch.is_synced and watch.has_begun for watch in self._watches.values()):
            self._owes_progress = False
            if self._watches:
                self.send(NO_ID)

    def tell_progress_soon(self) -> None:
        """Answer a delayed progress request after the revision being published has reached every watch."""
        if self._owes_progress:
            asyncio.get_running_loop().call_soon(self.tell_progress)

    def fail(self, error: StoreError) -> None:
        """End the stream after a fatal store error."""
        self._call.fail(GrpcError(Status(code_of(error)), str(error)))

    def spawn(self, work: Coroutine[Any, Any, None], *, name: str) -> None:
        self._api.host.spawn(work, name=name)

    def forget(self, watch_id: int) -> None:
        self._watches.pop(watch_id, None)

    # requests

    def _create(self, fields: Fields) -> None:
        reason = refusal(self._api, self._caller, fields, self._watches)
        if reason:
            self.send(NO_ID, created=True, canceled=True, cancel_reason=reason)
            return
        watch_id = fields.get("watch_id", 0) or self._free_id()
        watch = self._api.engine.open_watch(convert.watch_request(fields))
        # first: whatever the watch tells comes after
        self.send(watch_id, created=True)
        one = self._watches[watch_id] = ServerWatch(self, watch_id, watch, in_fragments=fields.get("fragment", False))
        watch.feed(one)
        if not watch.is_synced:
            one.start_catching_up()

    def _free_id(self) -> int:
        while self._next_id in self._watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    def _cancel(self, watch_id: int) -> None:
        watch = self._watches.pop(watch_id, None)
        if watch is not None:
            watch.stop()
            self.send(watch_id, canceled=True)


class ServerWatch:
    """One watch of a stream. Events are pushed while it is synced; otherwise a task catches it up."""

    def __init__(self, stream: WatchStream, watch_id: int, watch: StoreWatch, *, in_fragments: bool) -> None:
        self._stream = stream
        self._id = watch_id
        self._watch = watch
        self._in_fragments = in_fragments
        self._is_stopped = False
        self._is_catching_up = False
        # a batch that is being encoded, and its header's revision; nothing may overtake it
        self._large: tuple[WatchBatch, int] | None = None

    @property
    def is_synced(self) -> bool:
        return self._watch.is_synced and self._large is None

    @property
    def has_begun(self) -> bool:
        return self._watch.has_begun

    def stop(self) -> None:
        self._is_stopped = True
        self._watch.cancel()

    # Sink

    def deliver(self, batch: WatchBatch) -> bool:
        if self._large is not None or not self._stream.has_room:
            if not self._is_catching_up and batch.events:
                self.start_catching_up()
            return False
        if len(batch.events) > SLICE_EVENTS:
            self._large = (batch, batch.revision)
            if not self._is_catching_up:
                self.start_catching_up()
            return True
        self._stream.send_events(self._id, batch, in_fragments=self._in_fragments)
        self._stream.tell_progress_soon()
        return True

    def ended(self, error: WatchClosedError) -> None:
        if not self._is_stopped:
            self._is_stopped = True
            self._stream.forget(self._id)
            self._stream.fail(error)

    # catching up

    def start_catching_up(self) -> None:
        self._is_catching_up = True
        self._stream.spawn(self._catch_up(), name=f"watch {self._id}")

    async def _send_next(self) -> None:
        if self._large is not None:
            large, revision = self._large
            parts = await self._stream.encode_large(large)
            await self._stream.wait_for_room()
            self._large = None
            if not self._is_stopped:
                self._stream.send_large(self._id, revision, parts, in_fragments=self._in_fragments)
            return
        batch = await self._watch.catch_up()
        if batch is None or self._is_stopped:
            return
        if len(batch.events) > SLICE_EVENTS:
            self._large = (batch, 0)
        else:
            self._stream.send_history(self._id, batch, in_fragments=self._in_fragments)

    async def _catch_up(self) -> None:
        try:
            await self._stream.wait_for_room()
            while not (self.is_synced or self._is_stopped):
                await self._send_next()
                await self._stream.wait_for_room()
        except CompactedError as compacted:
            if not self._is_stopped:
                self.stop()
                self._stream.forget(self._id)
                self._stream.send(self._id, 0, canceled=True, compact_revision=compacted.compact_revision)
        except StoreError as exc:
            if not self._is_stopped:
                self.stop()
                self._stream.forget(self._id)
                self._stream.fail(exc)
        finally:
            self._is_catching_up = False
        self._stream.tell_progress()


def _parts(fields: list[bytes]) -> list[bytes]:
    """Join encoded watch events into fragments below ``FRAGMENT_BYTES``. A larger event is a fragment of its own."""
    parts: list[bytes] = []
    part: list[bytes] = []
    size = 0
    for field in fields:
        if part and size + len(field) >= FRAGMENT_BYTES:
            parts.append(b"".join(part))
            part, size = [], 0
        part.append(field)
        size += len(field)
    parts.append(b"".join(part))
    return parts
