"""The HTTP/2 connection state machine, for both clients and servers."""

from collections import deque
from functools import lru_cache
from typing import Final

from sextant._shared.wire.http import hpack
from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.h2.events import (
    ConnectionFailed,
    DataReceived,
    Event,
    GoAwayReceived,
    HeadTooLarge,
    PingAcknowledged,
    RequestReceived,
    ResponseReceived,
    SettingsReceived,
    StreamRefused,
    StreamReset,
    TrailersReceived,
)
from sextant._shared.wire.http.h2.fields import MalformedError, RequestHead, check_trailers, request_head, response_head
from sextant._shared.wire.http.h2.frames import (
    ACK,
    DEFAULT_WINDOW,
    END_STREAM,
    FRAME_BYTES,
    LAST_ID,
    MAX_WINDOW,
    PADDED,
    PREFACE,
    SETTING,
    TWO_WORDS,
    WORD,
    ConnectionFailure,
    ErrorCode,
    StreamFailure,
    broken,
    code_name,
    wrong_size,
)
from sextant._shared.wire.http.h2.reader import DEPENDS_ON_ITSELF, REQUEST_SHARE, FrameReader, unpadded
from sextant._shared.wire.http.h2.stream import CLOSED, HALF_CLOSED_REMOTE, OPEN, Stream
from sextant._shared.wire.http.h2.writer import Sender
from sextant._shared.wire.limits import H2Limits

DRAIN_PING: Final = b"draining"
_ENDED_KEPT: Final = 64
_RESET_KEPT: Final = 1024
_MAX_INTERIM: Final = 16
_SMALL: Final = 256
"""DATA frames and window updates smaller than this count as making no progress."""


@lru_cache(maxsize=64)
def _opening(limits: H2Limits, *, is_client: bool) -> bytes:
    """Return the connection preface of a client or a server."""
    values = {
        frames.INITIAL_WINDOW_SIZE: limits.stream_window,
        frames.MAX_HEADER_LIST_SIZE: limits.header_list_bytes,
    }
    if is_client:
        values[frames.ENABLE_PUSH] = 0
    else:
        values[frames.MAX_CONCURRENT_STREAMS] = limits.concurrent_streams
    opening = PREFACE if is_client else b""
    opening += frames.settings(values)
    if limits.connection_window > DEFAULT_WINDOW:
        opening += frames.window_update(0, limits.connection_window - DEFAULT_WINDOW)
    return opening


class Connection(FrameReader):
    """The sans-I/O state machine of an HTTP/2 connection, for a client or a server.

    ``receive`` consumes the peer's bytes and returns events; ``sender.take`` returns the bytes to send. ``streams``
    holds the streams that are open or not yet released by their user.
    """

    __slots__ = (
        "_decoder",
        "_ended",
        "_events",
        "_interim",
        "_known_head",
        "_last_peer_id",
        "_next_id",
        "_recv_window",
        "_reset_here",
        "_unreturned",
        "failure",
        "goaway_received",
        "goaway_sent",
        "half_window",
        "is_client",
        "peer_concurrent_streams",
        "sender",
        "streams",
    )

    def __init__(self, limits: H2Limits, *, is_client: bool, now: float = 0.0) -> None:
        super().__init__(limits, b"" if is_client else PREFACE, now)
        self.is_client = is_client
        self.sender = Sender()
        self.streams: dict[int, Stream] = {}
        self.half_window = limits.stream_window // 2
        self.peer_concurrent_streams = 100 if is_client else 0
        self.goaway_received: int | None = None
        self.goaway_sent: int | None = None
        """The last stream id in our GOAWAY; ``LAST_ID`` during the first phase of a graceful shutdown."""
        self.failure: ConnectionFailed | None = None
        self._decoder = hpack.Decoder(
            list_bytes=limits.header_list_bytes,
            list_fields=limits.header_fields,
            bomb_bytes=limits.header_bomb_bytes,
        )
        self._known_head: tuple[list[hpack.Field], RequestHead] | None = None
        self._events: list[Event] = []
        self._recv_window = max(limits.connection_window, DEFAULT_WINDOW)
        self._unreturned = 0
        self._next_id = 1
        self._last_peer_id = 0
        self._ended: deque[int] | None = None
        self._reset_here: dict[int, None] | None = None
        self._interim = 0
        self.sender.put(_opening(limits, is_client=is_client))

    # for the owner

    @property
    def can_open(self) -> bool:
        """Whether a client may open another stream now."""
        return not self.is_ending and len(self.streams) < self.peer_concurrent_streams and self._next_id < LAST_ID

    @property
    def is_ending(self) -> bool:
        """Whether the connection is shutting down, so that new streams must use another one."""
        return (
            self.failure is not None
            or self.goaway_received is not None
            or self.goaway_sent is not None
            or self._next_id >= LAST_ID
        )

    @property
    def is_finished(self) -> bool:
        """Whether the connection is finished and can be closed once its remaining output is sent."""
        if self.failure is not None:
            return True
        is_last = self.goaway_received is not None or self.goaway_sent not in {None, LAST_ID}
        return is_last and not self.streams

    def receive(self, data: bytes, now: float) -> list[Event]:
        """Process input and return its events. Input after a ``ConnectionFailed`` is ignored.

        Large input is processed in batches: call again, with or without more data, while ``is_behind`` is true.
        """
        self._now = now
        events: list[Event] = []
        self._events = events
        if self.failure is None:
            try:
                self._read_frames(data)
            except ConnectionFailure as failure:
                self.fail(failure.code, str(failure), failure.abuse)
        self._events = []  # an idle connection keeps nothing of its last streams
        return events

    def open(self, block: bytes, *, end: bool, now: float) -> Stream:
        """Open a client stream by sending the header ``block``, which ``sender.encoder`` must have just encoded."""
        assert self.is_client
        assert self.can_open
        stream = Stream(self, self._next_id, self.sender.initial_window, self._limits.stream_window, now)
        self._next_id += 2
        self.streams[stream.id] = stream
        stream.send_headers(block, end=end)
        stream.has_answered = False
        return stream

    def ping(self, payload: bytes) -> None:
        self.sender.put(frames.ping(payload))

    def announce_end(self) -> None:
        """Begin a graceful shutdown with GOAWAY. Streams already in flight are accepted until ``settle_end``."""
        if self.goaway_sent is None and self.failure is None:
            self.goaway_sent = LAST_ID
            self.sender.put(frames.goaway(LAST_ID, ErrorCode.NO_ERROR))
            self.ping(DRAIN_PING)

    def settle_end(self, code: ErrorCode = ErrorCode.NO_ERROR, debug: bytes = b"") -> None:
        """Send the final GOAWAY: only streams that are already open will be served."""
        if self.goaway_sent in {None, LAST_ID} and self.failure is None:
            self.goaway_sent = self._last_peer_id
            self.sender.put(frames.goaway(self._last_peer_id, code, debug))

    def fail(self, code: ErrorCode, message: str, abuse: str = "") -> None:
        """Fail the connection with a connection error: reset every stream, then send GOAWAY as the last frame."""
        if self.failure is not None:
            return
        self.failure = ConnectionFailed(code, message, abuse)
        self.lose(message, code)
        self.sender.put(frames.goaway(self._last_peer_id, code, message.encode()))
        self._events.append(self.failure)
        self._rest, self._position = b"", 0

    def lose(self, message: str, code: int = ErrorCode.CANCEL) -> list[Event]:
        """End all streams after the connection is lost; return the resulting events."""
        for stream in list(self.streams.values()):
            if not stream.is_closed:
                self._close(stream)
                self._events.append(StreamReset(stream, code, message, is_by_peer=True))
        self._block = None
        return self._events

    # for streams

    def credit(self, size: int) -> None:
        self._unreturned += size
        if self._unreturned * 2 >= self._limits.connection_window or self._unreturned * 2 >= self._recv_window:
            self._recv_window += self._unreturned
            self.sender.put(frames.window_update(0, self._unreturned))
            self._unreturned = 0

    def ended_here(self, stream: Stream) -> None:
        if not stream.is_remote_open:
            self._close(stream)
        elif not self.is_client:
            self._reset(stream, ErrorCode.NO_ERROR)  # the reply is complete, the rest of the request is not wanted

    def reset(self, stream: Stream, code: int) -> None:
        if not stream.is_closed:
            self._reset(stream, code)

    def released(self, stream: Stream) -> None:
        if stream.is_closed:
            self.streams.pop(stream.id, None)

    # frames

    def _on_data(self, flags: int, number: int, payload: bytes) -> None:
        size = len(payload)
        self._recv_window -= size
        if self._recv_window < 0:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "more data than the connection's window allows")
        stream = self.streams.get(number)
        if stream is None or not stream.is_remote_open:
            self._stray_data(number, size, stream)
            return
        stream.recv_window -= size
        stream.held_bytes += size
        if stream.recv_window < 0:
            raise StreamFailure(number, ErrorCode.FLOW_CONTROL_ERROR, "more data than the stream's window allows")
        data = unpadded(payload) if flags & PADDED else payload
        is_end = bool(flags & END_STREAM)
        if self.is_client and not stream.has_answered:
            raise StreamFailure(number, ErrorCode.PROTOCOL_ERROR, "data ahead of the reply's head")
        if size == 0 and not is_end:
            self._guard.idle_frame(self._now)
            return
        self._guard.progressed()
        stream.received += len(data)
        if stream.expected is not None and (
            stream.received > stream.expected or (is_end and stream.received != stream.expected)
        ):
            raise StreamFailure(number, ErrorCode.PROTOCOL_ERROR, "the body does not have the declared length")
        if is_end:
            self._received_end_stream(stream)
        if not stream.is_held:
            stream.consumed(size)  # nobody will take it
            return
        if size != len(data):
            stream.consumed(size - len(data))
        self._events.append(DataReceived(stream, data, is_end))

    def _stray_data(self, number: int, size: int, stream: Stream | None) -> None:
        """Discard a DATA frame that no stream accepts, charging and crediting back the connection window."""
        self._check_not_idle(number)
        self.credit(size)
        was_reset = self._was_reset_here(number)
        if size < _SMALL or (not was_reset and (stream is None or stream.is_closed)):
            self._guard.idle_frame(self._now)
        if was_reset:
            return
        raise StreamFailure(number, ErrorCode.STREAM_CLOSED, "data on a stream that has ended")

    def _on_block(self, flags: int, number: int, block: bytes) -> None:
        """Decode a header block, always, to keep the HPACK table in sync; then dispatch it to its stream."""
        try:
            fields = self._decoder.decode(block)
        except hpack.HpackError as error:
            raise ConnectionFailure(ErrorCode.COMPRESSION_ERROR, str(error)) from error
        except hpack.HeaderListTooLargeError as excess:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, str(excess), "header_bomb") from excess
        is_end = bool(flags & END_STREAM)
        stream = self.streams.get(number)
        try:
            if stream is None or stream.is_closed:
                self._on_new_block(flags, number, fields, is_end=is_end)
            elif not stream.is_remote_open:
                raise StreamFailure(number, ErrorCode.STREAM_CLOSED, "HEADERS on a stream that has ended")
            elif self.is_client and not stream.has_answered:
                self._on_response(stream, fields, is_end=is_end)
            else:
                self._on_trailers(stream, fields, is_end=is_end)
        except MalformedError as mistake:
            raise StreamFailure(number, ErrorCode.PROTOCOL_ERROR, str(mistake)) from mistake

    def _on_new_block(self, flags: int, number: int, fields: list[hpack.Field], *, is_end: bool) -> None:
        if self._was_reset_here(number):
            self._guard.idle_frame(self._now)
            return
        if self.is_client or number <= self._last_peer_id:
            if self._ended is not None and number in self._ended:
                raise ConnectionFailure(ErrorCode.STREAM_CLOSED, "HEADERS on a stream that has ended")
            raise broken("HEADERS on a stream that cannot be opened")
        if self.goaway_sent not in {None, LAST_ID}:
            self._guard.idle_frame(self._now)
            self._note_reset(number)  # what belongs to it may be on its way already
            return
        self._last_peer_id = number
        if flags & DEPENDS_ON_ITSELF:
            raise StreamFailure(number, ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")
        limits = self._limits
        if len(self.streams) >= limits.concurrent_streams or self.sender.waiting > limits.unsent_bytes:
            self._guard.idle_frame(self._now)
            self._note_reset(number)
            self.sender.answer(frames.rst_stream(number, ErrorCode.REFUSED_STREAM))
            self._events.append(StreamRefused(number))
            return
        self._accept(number, fields, is_end=is_end)

    def _accept(self, number: int, fields: list[hpack.Field], *, is_end: bool) -> None:
        head = None if self._decoder.is_truncated else self._head_of(fields)
        stream = Stream(self, number, self.sender.initial_window, self._limits.stream_window, self._now)
        stream.state = HALF_CLOSED_REMOTE if is_end else OPEN
        if head is not None:
            stream.expected = head.length
            if is_end and head.length:
                raise StreamFailure(number, ErrorCode.PROTOCOL_ERROR, "the body does not have the declared length")
        self.streams[number] = stream
        self._share -= REQUEST_SHARE
        self._guard.progressed()
        self._events.append(
            HeadTooLarge(stream, fields, is_end) if head is None else RequestReceived(stream, head, is_end)
        )

    def _head_of(self, fields: list[hpack.Field]) -> RequestHead:
        """Return the validated request head for ``fields``, reusing the result for a repeated header list."""
        known = self._known_head
        if known is not None and known[0] is fields:
            return known[1]
        head = request_head(fields)
        self._known_head = (fields, head) if self._decoder.is_repeated else None
        return head

    def _on_response(self, stream: Stream, fields: list[hpack.Field], *, is_end: bool) -> None:
        if self._decoder.is_truncated:
            raise StreamFailure(stream.id, ErrorCode.CANCEL, "the reply has too many header fields")
        status, fields, length = response_head(fields)
        if status < 200:
            self._interim += 1
            if is_end or self._interim > _MAX_INTERIM:
                raise MalformedError("an interim reply that ends the stream, or too many of them")
            return
        self._interim = 0
        self._guard.progressed()
        stream.has_answered = True
        stream.expected = None if is_end or status in {204, 304} else length
        if is_end:
            self._received_end_stream(stream)
        self._events.append(ResponseReceived(stream, status, fields, is_end))

    def _on_trailers(self, stream: Stream, fields: list[hpack.Field], *, is_end: bool) -> None:
        if not is_end:
            raise MalformedError("trailers that do not end the stream")
        if self._decoder.is_truncated:
            raise StreamFailure(stream.id, ErrorCode.ENHANCE_YOUR_CALM, "too many trailers")
        check_trailers(fields)
        if stream.expected is not None and stream.received != stream.expected:
            raise MalformedError("the body does not have the declared length")
        self._received_end_stream(stream)
        self._events.append(TrailersReceived(stream, fields))

    def _on_priority(self, flags: int, number: int, payload: bytes) -> None:
        del flags
        if number == 0:
            raise broken("PRIORITY on stream 0")
        self._guard.idle_frame(self._now)
        if len(payload) != 5:
            raise StreamFailure(number, ErrorCode.FRAME_SIZE_ERROR, "PRIORITY must have 5 bytes")
        if WORD.unpack_from(payload)[0] & LAST_ID == number:
            raise StreamFailure(number, ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")

    def _on_rst_stream(self, flags: int, number: int, payload: bytes) -> None:
        del flags
        if len(payload) != 4:
            raise wrong_size("RST_STREAM must have 4 bytes")
        self._check_not_idle(number)
        stream = self.streams.get(number)
        if stream is None or stream.is_closed:
            self._guard.idle_frame(self._now)
            return
        limits = self._limits
        if not self.is_client and not stream.has_answered and self._now - stream.opened_at < limits.young_seconds:
            self._guard.reset(self._now)
        code = WORD.unpack(payload)[0]
        self._share -= REQUEST_SHARE
        self._close(stream)
        self._events.append(
            StreamReset(
                stream,
                code,
                f"stream reset by the peer: {code_name(code)}",
                is_by_peer=True,
                is_unprocessed=code == ErrorCode.REFUSED_STREAM,
            )
        )

    def _on_settings(self, flags: int, number: int, payload: bytes) -> None:
        if number:
            raise broken("SETTINGS on a stream")
        if flags & ACK:
            if payload:
                raise wrong_size("SETTINGS with ACK must be empty")
            self._guard.idle_frame(self._now)
            return
        if len(payload) % 6:
            raise wrong_size("SETTINGS must have a multiple of 6 bytes")
        self._guard.settings(self._now)
        for key, value in SETTING.iter_unpack(payload):
            self._apply_setting(key, value)
        self._answer(frames.SETTINGS_ACK)
        self._events.append(SettingsReceived())

    def _apply_setting(self, key: int, value: int) -> None:
        if key == frames.INITIAL_WINDOW_SIZE:
            self._move_windows(value)
        elif key == frames.HEADER_TABLE_SIZE:
            self.sender.encoder.resize(value)
        elif key == frames.MAX_CONCURRENT_STREAMS and self.is_client:
            self.peer_concurrent_streams = value
        elif key == frames.MAX_FRAME_SIZE and not FRAME_BYTES <= value < 2**24:
            raise broken(f"MAX_FRAME_SIZE of {value}")
        elif key == frames.ENABLE_PUSH and (value > 1 or (value and self.is_client)):
            raise broken(f"ENABLE_PUSH of {value}")

    def _move_windows(self, value: int) -> None:
        if value > MAX_WINDOW:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, f"INITIAL_WINDOW_SIZE of {value}")
        change = value - self.sender.initial_window
        self.sender.initial_window = value
        for stream in self.streams.values():
            stream.send_window += change
            if stream.send_window > MAX_WINDOW:
                raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "a stream's window is too large")
            self.sender.ready(stream)

    def _on_push_promise(self, flags: int, number: int, payload: bytes) -> None:
        del flags, number, payload
        raise broken("PUSH_PROMISE without leave")

    def _on_ping(self, flags: int, number: int, payload: bytes) -> None:
        if number:
            raise broken("PING on a stream")
        if len(payload) != 8:
            raise wrong_size("PING must have 8 bytes")
        if flags & ACK:
            if payload == DRAIN_PING and self.goaway_sent == LAST_ID:
                self.settle_end()
            self._guard.idle_frame(self._now)
            self._events.append(PingAcknowledged(payload))
            return
        if not self.is_client:
            self._guard.ping(self._now, is_busy=bool(self.streams), uses=self.sender.uses)
        self._answer(frames.ping(payload, ack=True))

    def _on_goaway(self, flags: int, number: int, payload: bytes) -> None:
        del flags
        if number:
            raise broken("GOAWAY on a stream")
        if len(payload) < 8:
            raise wrong_size("GOAWAY must have at least 8 bytes")
        last, code = TWO_WORDS.unpack_from(payload)
        last &= LAST_ID
        self._guard.idle_frame(self._now)
        self.goaway_received = last
        if self.is_client:
            for stream in [stream for stream in self.streams.values() if stream.id > last and not stream.is_closed]:
                self._close(stream)
                message = f"the server is going away: {code_name(code)}"
                self._events.append(StreamReset(stream, code, message, is_by_peer=True, is_unprocessed=True))
        self._events.append(GoAwayReceived(last, code, payload[8:]))

    def _on_window_update(self, flags: int, number: int, payload: bytes) -> None:
        del flags
        if len(payload) != 4:
            raise wrong_size("WINDOW_UPDATE must have 4 bytes")
        increment = WORD.unpack(payload)[0] & MAX_WINDOW
        if number == 0:
            self._widen(increment)
            return
        self._check_not_idle(number)
        stream = self.streams.get(number)
        is_small = increment < _SMALL and stream is not None and stream.queued > 0
        self._guard.window_update(self._now, self.sender.uses, is_small=is_small)
        if stream is None or stream.is_closed:
            return
        if increment == 0:
            raise StreamFailure(number, ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE of 0")
        stream.send_window += increment
        if stream.send_window > MAX_WINDOW:
            raise StreamFailure(number, ErrorCode.FLOW_CONTROL_ERROR, "the stream's window is too large")
        self.sender.ready(stream)

    def _widen(self, increment: int) -> None:
        if increment == 0:
            raise broken("WINDOW_UPDATE of 0")
        sender = self.sender
        self._guard.window_update(self._now, sender.uses, is_small=increment < _SMALL and sender.has_waiting())
        sender.window += increment
        if sender.window > MAX_WINDOW:
            raise ConnectionFailure(ErrorCode.FLOW_CONTROL_ERROR, "the connection's window is too large")
        sender.wake()

    # streams

    def _answer(self, data: bytes) -> None:
        """Queue a control frame in response to the peer. Call it only while reading, since it may raise."""
        self.sender.answer(data)
        if self.sender.unsent_answers > self._limits.unsent_answers:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "answers are not read", "unsent_answers")

    def _check_not_idle(self, number: int) -> None:
        if self._was_reset_here(number):
            return
        opened = self._next_id - 2 if self.is_client else self._last_peer_id
        if number == 0 or number % 2 == 0 or number > opened:
            raise broken("frame on an idle stream")

    def _received_end_stream(self, stream: Stream) -> None:
        stream.state |= HALF_CLOSED_REMOTE
        if stream.is_closed:
            self._close(stream)

    def _stream_failed(self, failure: StreamFailure) -> None:
        """Reset a stream after a stream error caused by the peer."""
        stream = self.streams.get(failure.stream_id)
        if not self.is_client:
            self._guard.reset(self._now)
        if stream is None or stream.is_closed:
            self._note_reset(failure.stream_id)
            self._answer(frames.rst_stream(failure.stream_id, failure.code))
            return
        self._reset(stream, failure.code)
        self._events.append(StreamReset(stream, failure.code, str(failure), is_by_peer=False))
        self._answer(b"")

    def _reset(self, stream: Stream, code: int) -> None:
        self._note_reset(stream.id)
        self._close(stream)
        self.sender.answer(frames.rst_stream(stream.id, code))

    def _close(self, stream: Stream) -> None:
        was_open = stream.is_local_open
        stream.state = CLOSED
        stream.is_ending = True
        stream.drop_queue()
        if was_open and stream.is_watched:
            self.sender.drained(stream)
        if self._ended is None:
            self._ended = deque(maxlen=_ENDED_KEPT)
        self._ended.append(stream.id)
        if not stream.is_held:
            stream.consumed(stream.held_bytes)
            self.streams.pop(stream.id, None)

    def _note_reset(self, number: int) -> None:
        if self._reset_here is None:
            self._reset_here = {}
        self._reset_here[number] = None
        if len(self._reset_here) > _RESET_KEPT:
            del self._reset_here[next(iter(self._reset_here))]

    def _was_reset_here(self, number: int) -> bool:
        return self._reset_here is not None and number in self._reset_here


Connection.readers = (
    Connection._on_data,  # noqa: SLF001 - the table is part of the class
    Connection._on_headers,  # noqa: SLF001
    Connection._on_priority,  # noqa: SLF001
    Connection._on_rst_stream,  # noqa: SLF001
    Connection._on_settings,  # noqa: SLF001
    Connection._on_push_promise,  # noqa: SLF001
    Connection._on_ping,  # noqa: SLF001
    Connection._on_goaway,  # noqa: SLF001
    Connection._on_window_update,  # noqa: SLF001
    Connection._on_continuation,  # noqa: SLF001
)
