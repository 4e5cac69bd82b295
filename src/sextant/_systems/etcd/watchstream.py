"""The watch stream of etcd's JSON API, which multiplexes several watches on one HTTP response."""

import orjson

from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.wire.http.messages import BodyStream
from sextant._shared.wire.proto.codec import Fields, ProtoError
from sextant._shared.wire.proto.jsonform import to_json
from sextant._systems.etcd.auth.access import Caller
from sextant._systems.etcd.engine import CompactedError, StoreError, Watch, WatchBatch, WatchClosedError
from sextant._systems.etcd.etcd_api.context import ApiContext
from sextant._systems.etcd.etcd_api.watches import MAX_PENDING_BYTES, refusal
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.watchable_store import StoreWatch

NO_ID = -1
_SLICE_EVENTS = 100


class JsonWatchStream:
    """The watches of one JSON API watch request, by id. Each has its own reader task, which ends with the response."""

    def __init__(self, api: ApiContext, caller: Caller, *, expects_more: bool = False) -> None:
        self._expects_more = expects_more
        self._unstarted: list[tuple[int, StoreWatch]] = []
        self._api = api
        self._caller = caller
        self._watches: dict[int, StoreWatch] = {}
        self._answers: list[Fields] = []
        self._next_id = 0
        self._wants_progress = False
        self._progress_owed: set[int] = set()
        self._progress_revision = 0
        self._body: BodyStream | None = None
        self._stays_open = False

    async def prepare(self, messages: list[Fields]) -> None:
        """Process the request's create and cancel messages before the response starts.

        Raises:
            ProtoError, StoreError: a message is invalid; no watch stays open.

        """
        try:
            for fields in messages:
                await self._take(fields)
        except BaseException:
            self._cancel_all()
            raise

    def start(self, body: BodyStream) -> None:
        """Start streaming watch responses to the HTTP response ``body``."""
        self._body = body
        body.on_closed(self._cancel_all)
        self._answer()
        self._close_if_done()

    async def take(self, fields: Fields) -> None:
        """Process a message that arrives after the response has started, if the stream ``expects_more``."""
        await self._take(fields)
        self._answer()

    def end_of_requests(self) -> None:
        self._expects_more = False
        self._close_if_done()

    def _answer(self) -> None:
        for result in self._answers:
            self._write(result)
        self._answers.clear()
        self._request_progress()
        for watch_id, watch in self._unstarted:
            self._api.host.spawn(self._pump(watch_id, watch), name=f"watch {watch_id}")
        self._unstarted.clear()

    def _close_if_done(self) -> None:
        if self._body is not None and not (self._watches or self._stays_open or self._expects_more):
            self._body.close()

    async def _take(self, fields: Fields) -> None:
        revision = self._api.engine.revision
        if (create := fields.get("create_request")) is not None:
            await self._create(create, revision)
        elif (cancel := fields.get("cancel_request")) is not None:
            watch_id = cancel.get("watch_id", 0)
            watch = self._watches.pop(watch_id, None)
            if watch is not None:
                watch.cancel()
                self._settle_progress(watch_id)
                self._answers.append(self._message(revision, watch_id=watch_id, canceled=True))
        elif fields.get("progress_request") is not None:
            self._wants_progress = True
        else:
            raise ProtoError("a watch message needs one of create_request, cancel_request, progress_request")

    async def _create(self, fields: Fields, revision: int) -> None:
        reason = refusal(self._api, self._caller, fields, self._watches)
        if reason:
            refused = self._message(revision, watch_id=NO_ID, created=True, canceled=True, cancel_reason=reason)
            self._answers.append(refused)
            return
        watch_id = fields.get("watch_id", 0) or self._free_id()
        self._watches[watch_id] = await self._api.engine.watch(convert.watch_request(fields))
        self._unstarted.append((watch_id, self._watches[watch_id]))
        self._answers.append(self._message(revision, watch_id=watch_id, created=True))

    def _free_id(self) -> int:
        while self._next_id in self._watches:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    async def _pump(self, watch_id: int, watch: Watch) -> None:
        body = self._body
        assert body is not None
        try:
            while not body.is_closed:
                batch = await watch.next()
                events = await self._encode_events(batch)
                if body.pending > MAX_PENDING_BYTES:
                    await body.drain()  # of another watch's large revision
                if self._watches.get(watch_id) is not watch:
                    break
                self._write_batch(watch_id, batch.revision, events)
                self._request_progress()
                await body.drain()
        except CompactedError as exc:
            compacted = self._message(0, watch_id=watch_id, canceled=True, compact_revision=exc.compact_revision)
            self._write(compacted)
            self._stays_open = True  # as etcd's does: the client ends it
        except WatchClosedError:
            if self._watches.get(watch_id) is watch:
                self._expects_more = False  # not cancelled by a request: the end of the body says that the store stops
        except StoreError as exc:
            self._api.host.logger.error("a watch cannot go on", extra={"watch": watch_id, "cause": str(exc)})  # noqa: TRY400
            body.close()
        finally:
            watch.cancel()
            if self._watches.get(watch_id) is watch:
                self._ended(watch_id)

    def _ended(self, watch_id: int) -> None:
        self._watches.pop(watch_id, None)
        self._settle_progress(watch_id)
        self._close_if_done()

    async def _encode_events(self, batch: WatchBatch) -> bytes:
        """Return a batch's events as JSON, joined by commas. A large one takes several turns of the event loop."""
        slices: list[bytes] = []
        piece = TimeSlice(self._api.engine.clock)
        for start in range(0, len(batch.events), _SLICE_EVENTS):
            if start:
                await piece.next()
            events = batch.events[start : start + _SLICE_EVENTS]
            array = orjson.dumps([to_json(SCHEMA["Event"], convert.event_fields(event)) for event in events])
            slices.append(array[1:-1])
        return b",".join(slices)

    def _write_batch(self, watch_id: int, revision: int, events: bytes) -> None:
        if events:
            self._write(self._message(revision, watch_id=watch_id), events)
        elif watch_id not in self._progress_owed:
            self._write(self._message(revision, watch_id=watch_id))
        else:
            self._settle_progress(watch_id)

    def _request_progress(self) -> None:
        """Pass the client's progress request on to the watches.

        It is delayed while a watch starts at a future revision, which must not be told an earlier one.
        """
        if (
            self._wants_progress
            and not self._progress_owed
            and all(watch.has_begun for watch in self._watches.values())
        ):
            self._wants_progress = False
            self._progress_owed = set(self._watches)
            self._progress_revision = self._api.engine.revision
            for watch in self._watches.values():
                watch.request_progress()

    def _settle_progress(self, watch_id: int) -> None:
        """Note that a watch has reported its progress or has ended, and answer for the stream once all have."""
        if watch_id in self._progress_owed:
            self._progress_owed.remove(watch_id)
            if self._watches and not self._progress_owed:
                self._write(self._message(self._progress_revision, watch_id=NO_ID))

    def _message(self, revision: int, **fields: object) -> Fields:
        return {"header": self._api.header(revision), **fields}

    def _write(self, fields: Fields, events: bytes = b"") -> None:
        if self._body is not None and not self._body.is_closed:
            result = to_json(SCHEMA["WatchResponse"], fields)
            if events:
                result["events"] = orjson.Fragment(b"[%b]" % events)
            self._body.write(orjson.dumps({"result": result}, option=orjson.OPT_APPEND_NEWLINE))

    def _cancel_all(self) -> None:
        for watch in list(self._watches.values()):
            watch.cancel()
