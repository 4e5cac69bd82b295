"""One request-response exchange on a server's HTTP/2 stream, served by the same handlers as HTTP/1.1."""

import asyncio
import math
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, Protocol

from sextant._shared.wire.http import heads
from sextant._shared.wire.http.dispatch import call, failure_log, plain, send_pieces
from sextant._shared.wire.http.h2.fields import RequestHead
from sextant._shared.wire.http.h2.frames import ErrorCode
from sextant._shared.wire.http.h2.stream import LOW_WATER, Stream, keep
from sextant._shared.wire.http.hpack import Field, encode_plain
from sextant._shared.wire.http.messages import (
    BodyReadError,
    Handler,
    Headers,
    Peer,
    Reply,
    Request,
    RequestBody,
    Response,
    SharedChunk,
    StreamingResponse,
)
from sextant._shared.wire.http.state import ServerState

BODY_BYTES_PER_SECOND: Final = 1024
_OWN_FIELDS: Final = frozenset(
    {"connection", "keep-alive", "transfer-encoding", "content-length", "upgrade", "proxy-connection"}
)


class H2ExchangeConnection(Protocol):
    """The connection methods that an exchange needs."""

    state: ServerState
    peer: Peer
    refusal: Handler | None
    waiting: set[H2Exchange]

    def await_body(self, exchange: H2Exchange, until: float) -> None:
        """Schedule a timeout check by ``until`` for an exchange that is waiting for its body."""
        ...


class H2Exchange:
    """One HTTP/2 request-response exchange on the server. It runs the handler and sends its response on the stream."""

    __slots__ = (
        "_body_received",
        "_connection",
        "_drain",
        "_failure",
        "_has_begun",
        "_input",
        "_is_end",
        "_pieces",
        "_since",
        "_status",
        "_stream",
        "_waited",
        "_waits_since",
        "body_stream",
        "request",
        "task",
        "waits_until",
    )

    def __init__(self, carrier: H2ExchangeConnection, stream: Stream, head: RequestHead, *, is_end: bool) -> None:
        path, _, query = head.path.decode("latin-1").partition("?")
        self._connection = carrier
        self._stream = stream
        self._pieces: deque[bytes] = deque()
        self._is_end = is_end
        self._since = carrier.state.clock.monotonic()
        self._status = 0
        self._has_begun = False
        self._failure: BodyReadError | None = None
        self._input: asyncio.Future[None] | None = None
        self._drain: asyncio.Future[None] | None = None
        self._body_received = 0
        self._waited = 0.0
        self._waits_since = 0.0
        self.waits_until = math.inf
        self.body_stream: H2BodyStream | None = None
        self.task: asyncio.Task[None] | None = None
        self.request = Request(
            head.method.decode("latin-1"),
            path,
            query,
            _headers(head),
            carrier.peer,
            RequestBody(self.next_piece),
            can_take_over=False,
        )

    def start(self) -> None:
        task = self._connection.state.tasks.run(self._run())
        if task is not None:
            self.task = task
            task.set_name(f"http {self.request.method} {self.request.path}")

    # StreamSink

    def received(self, data: bytes, *, is_end: bool) -> None:
        if data:
            keep(self._pieces, data)
        self._is_end = is_end
        self._wake_reader()

    def trailers_received(self, fields: list[Field]) -> None:
        del fields
        self._is_end = True
        self._wake_reader()

    def was_reset(self, code: int, message: str, *, is_unprocessed: bool) -> None:
        del code, is_unprocessed
        self._failure = BodyReadError(message)
        if self.body_stream is not None:
            self.body_stream.lost()
        if self.task is not None:
            self.task.cancel()
            if not self._has_begun:
                self._ended()

    def drained(self) -> None:
        if self._drain is not None and not self._drain.done():
            self._drain.set_result(None)
        if self.body_stream is not None:
            self.body_stream.note_drained()

    def going_away(self) -> None:
        if self.body_stream is not None:
            self.body_stream.close()

    # body

    async def next_piece(self) -> bytes | None:
        """Return the next chunk of the request body, or None at its end."""
        while True:
            if self._pieces:
                data = self._pieces.popleft()
                self._body_received += len(data)
                self._stream.consumed(len(data))
                return data
            if self._is_end:
                return None
            if self._failure is not None:
                raise self._failure
            await self._await_input()

    async def _await_input(self) -> None:
        state = self._connection.state
        self._input = state.loop.create_future()
        self._waits_since = state.clock.monotonic()
        allowed = state.limits.body_seconds + self._body_received / BODY_BYTES_PER_SECOND
        if self.request.is_open_ended:
            allowed = float("inf")
        self.waits_until = self._waits_since + allowed - self._waited
        self._connection.await_body(self, self.waits_until)
        try:
            await self._input
        finally:
            self._input = None
            self._waited += state.clock.monotonic() - self._waits_since
            self._connection.waiting.discard(self)

    def _wake_reader(self) -> None:
        if self._input is not None and not self._input.done():
            self._input.set_result(None)

    def check(self, now: float) -> None:
        """Fail the request if its body has timed out."""
        if now >= self.waits_until and self._failure is None:
            self._connection.state.stats.timeouts += 1
            self._failure = BodyReadError("the request's body does not arrive in time", 408)
            self._wake_reader()

    # reply

    async def _run(self) -> None:
        self._has_begun = True
        refusal = self._connection.refusal
        handler = self._connection.state.handler if refusal is None else refusal
        try:
            await self._send(await call(handler, self.request, self._failed))
        except asyncio.CancelledError:
            self._stream.reset(ErrorCode.CANCEL)
            self._stream.release()
            raise
        except Exception as error:  # noqa: BLE001 - logged; it must not reach the loop or the peer
            self._failed("the reply to %s %s could not be sent", error)
            self._stream.reset(ErrorCode.INTERNAL_ERROR)
        finally:
            self.task = None  # it may go on with another request
            if self.body_stream is None:
                self._ended()

    def _ended(self) -> None:
        self._stream.release()
        self._over()

    def _over(self) -> None:
        self._connection.state.served("HTTP/2", self.request, self._status, self._since)

    def _failed(self, message: str, error: BaseException) -> None:
        state = self._connection.state
        state.stats.handler_errors += 1
        failure_log(state.logger, self.request)(message, error)

    async def _send(self, reply: Reply) -> None:
        if isinstance(reply, StreamingResponse):
            self._start_stream(reply)
        elif not isinstance(reply, Response):
            await self._send(plain(400, "upgrade request required"))
        elif isinstance(reply.body, bytes):
            self._send_whole(reply, reply.body)
        else:
            await self._send_pieces(reply, reply.body)

    def _send_whole(self, reply: Response, body: bytes) -> None:
        fields, given = self._fields(reply.status, reply.headers)
        has_body = heads.may_have_body(self.request.method, reply.status)
        if given is not None and not body and not has_body:
            fields.append((b"content-length", b"%d" % given))
        elif reply.status not in {204, 304}:
            fields.append((b"content-length", b"%d" % len(body)))
        is_empty = not has_body or not body
        self._stream.send_headers(encode_plain(fields), end=is_empty)
        if not is_empty:
            self._stream.send_data(body, end=True)

    async def _send_pieces(self, reply: Response, body: AsyncIterator[bytes]) -> None:
        has_body, given = self._begin(reply.status, reply.headers)
        if has_body:
            await send_pieces(body, given, self._send_piece)
            self._stream.send_data(b"", end=True)

    async def _send_piece(self, piece: bytes) -> None:
        self._stream.send_data(piece)
        await self.drain()

    def _start_stream(self, reply: StreamingResponse) -> None:
        has_body, _ = self._begin(reply.status, reply.headers)
        if not has_body:
            return
        state = self._connection.state
        self.body_stream = H2BodyStream(state, self._stream, self.drain)
        self.body_stream.on_closed(self._over)
        reply.start(self.body_stream)
        if state.is_draining:
            self.body_stream.close()

    async def drain(self) -> None:
        """Wait until the stream's send queue has drained to the low-water mark, or the stream has ended."""
        stream = self._stream
        while stream.queued > LOW_WATER:
            stream.is_watched = True
            if self._drain is None or self._drain.done():
                self._drain = self._connection.state.loop.create_future()
            await asyncio.shield(self._drain)

    def _begin(self, status: int, headers: list[tuple[str, str]]) -> tuple[bool, int | None]:
        """Send a streaming response's headers; return whether it has a body, and its length."""
        fields, given = self._fields(status, headers)
        has_body = heads.may_have_body(self.request.method, status)
        if given is not None:
            fields.append((b"content-length", b"%d" % given))
        self._stream.send_headers(encode_plain(fields), end=not has_body)
        return has_body, given

    def _fields(self, status: int, headers: list[tuple[str, str]]) -> tuple[list[Field], int | None]:
        """Return a response's header list without Content-Length, and the length that the handler set, if any."""
        if status < 200:
            raise ValueError(f"{status} is no status for a reply: an upgrade is not possible over HTTP/2")
        self._status = status
        heads.check_fields(headers)
        fields: list[Field] = [(b":status", b"%d" % status)]
        length: int | None = None
        has_date = False
        for name, value in headers:
            key = name.lower()
            if key not in _OWN_FIELDS:
                fields.append((key.encode("latin-1"), value.strip().encode("latin-1")))
                has_date = has_date or key == "date"
            elif key == "content-length":
                length = int(value)
        if not has_date:
            fields.append((b"date", self._connection.state.date().encode()))
        return fields, length


class H2BodyStream:
    """A streaming response body (``messages.BodyStream``) on an HTTP/2 stream. Aborting it affects no other stream."""

    __slots__ = ("_callbacks", "_drain", "_has_ended", "_is_closed", "_state", "_stream")

    def __init__(self, state: ServerState, stream: Stream, drain: Callable[[], Awaitable[None]]) -> None:
        self._state = state
        self._stream = stream
        self._drain = drain
        self._is_closed = False
        self._has_ended = False
        self._callbacks: list[Callable[[], None]] = []

    @property
    def pending(self) -> int:
        return self._stream.queued

    @property
    def is_closed(self) -> bool:
        return self._is_closed

    def write(self, data: bytes) -> None:
        if not data or self._is_closed:
            return
        stream = self._stream
        if stream.queued > self._state.limits.stream_pending_bytes:
            self._state.stats.overrun_streams += 1
            self.abort()
            return
        stream.send_data(data)

    def write_shared(self, chunk: SharedChunk) -> None:
        self.write(chunk.payload)

    async def drain(self) -> None:
        await self._drain()

    def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self._stream.is_watched = True
        self._stream.send_data(b"", end=True)

    def abort(self) -> None:
        if not self._has_ended:
            self._stream.reset(ErrorCode.CANCEL)
            self.lost()

    def on_closed(self, callback: Callable[[], None]) -> None:
        if self._has_ended:
            self._run(callback)
        else:
            self._callbacks.append(callback)

    def note_drained(self) -> None:
        if not self._stream.is_local_open:
            self.lost()
        elif self._is_closed:
            self._stream.is_watched = True

    def lost(self) -> None:
        """Notify the writer that the stream has ended, either fully sent or because the peer is gone."""
        if self._has_ended:
            return
        self._is_closed = True
        self._has_ended = True
        self._stream.release()
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            self._run(callback)

    def _run(self, callback: Callable[[], None]) -> None:
        try:
            callback()
        except Exception:
            self._state.logger.exception("a stream's on_closed callback failed")


def _headers(head: RequestHead) -> Headers:
    """Convert HTTP/2 request headers to their HTTP/1.1 form, with a Host header and a single Cookie header."""
    pairs = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in head.fields if name != b"host"]
    if head.authority:
        pairs.insert(0, ("host", head.authority.decode("latin-1")))
    cookies = [value for name, value in pairs if name == "cookie"]
    if len(cookies) > 1:
        pairs = [pair for pair in pairs if pair[0] != "cookie"]
        pairs.append(("cookie", "; ".join(cookies)))
    return Headers(pairs)
