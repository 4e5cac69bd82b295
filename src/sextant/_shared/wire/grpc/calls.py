"""Server-side gRPC calls: the call objects that handlers receive.

A call ends when its handler sends a status (``answer``, ``finish``, ``fail``) or when it is cancelled by the client,
its deadline or a shutdown. Either way, ``_close`` counts it once and ``_release`` detaches its handler.
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Final, Protocol, cast

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.wire.grpc import framing
from sextant._shared.wire.grpc.deadlines import Deadlines
from sextant._shared.wire.grpc.framing import MESSAGE_OVERHEAD, GrpcError, MessageReader, Metadata, Pairs, Status
from sextant._shared.wire.grpc.methods import Method
from sextant._shared.wire.http.h2.fields import RequestHead
from sextant._shared.wire.http.h2.stream import LOW_WATER, Stream
from sextant._shared.wire.http.hpack import Field, encode_plain
from sextant._shared.wire.http.messages import Headers, Peer
from sextant._shared.wire.http.observer import RequestRecord
from sextant._shared.wire.http.stream_handlers import StreamHost

HEAD_FIELDS: Final[list[Field]] = [(b":status", b"200"), (b"content-type", b"application/grpc")]
HEAD_BLOCK: Final = encode_plain(HEAD_FIELDS)
OK_BLOCK: Final = encode_plain([(b"grpc-status", b"0")])
QUEUE_BYTES: Final = 256 * 1024
"""The bytes of unread messages beyond which the stream's flow control window is not replenished."""

_NO_FIELDS: Final[list[Field]] = []
"""An empty field list shared by calls without metadata. Never modified."""
_logger: Final = logging.getLogger("sextant.wire.grpc")


def headers_of(fields: list[Field]) -> Headers:
    return Headers((name.decode("latin-1"), value.decode("latin-1")) for name, value in fields)


def status_of(error: Exception, method: str) -> GrpcError:
    """Convert an exception from the handler of the gRPC ``method`` to the error that the client gets.

    A ``GrpcError`` is returned as it is. Anything else is logged and becomes UNKNOWN, without its details.
    """
    if isinstance(error, GrpcError):
        return error
    _logger.error("the handler of %s failed", method, exc_info=error)
    return GrpcError(Status.UNKNOWN, "the handler failed")


class CallCallbacks(Protocol):
    """The callbacks of a task-free streaming handler. They run on the connection's read path, so they must be quick."""

    def on_message(self, message: bytes) -> None: ...

    def on_half_close(self) -> None:
        """Called when the client has finished sending messages."""
        ...

    def on_end(self, error: GrpcError | None) -> None:
        """Called once when the call ends: with None after ``finish`` or ``fail``, else with the cancellation error."""
        ...

    def on_writable(self) -> None:
        """Called after ``watch_writable``, once the send buffer has mostly drained."""
        ...


class ServerCall:
    """A gRPC call as its handler sees it.

    ``method`` is the path, ``deadline`` a time on the server's monotonic clock or None, and ``peer`` the caller.
    ``compression`` (b"gzip", b"zstd" or b"") may be set before the first response.
    """

    __slots__ = (
        "_deadline_slot",
        "_deadlines",
        "_host",
        "_initial",
        "_is_done",
        "_kept",
        "_limit",
        "_method",
        "_reader",
        "_sent_head",
        "_stream",
        "_task",
        "_trailing",
        "compression",
        "deadline",
        "head",
    )

    def __init__(self, stream: Stream, head: RequestHead, host: StreamHost, method: Method) -> None:
        self._stream = stream
        self._host = host
        self.head = head
        self._method = method
        self.deadline: float | None = None
        self.compression = b""
        self._deadlines: Deadlines | None = None
        self._deadline_slot = 0
        self._initial = _NO_FIELDS
        self._trailing = _NO_FIELDS
        self._is_done = False
        self._kept = 0
        self._sent_head = False
        self._task: asyncio.Task[None] | None = None
        self._limit = method.message_bytes
        self._reader: MessageReader | None = None

    # for handlers

    @property
    def method(self) -> str:
        return self._method.path

    @property
    def peer(self) -> Peer:
        return self._host.peer

    @property
    def clock(self) -> Clock:
        return self._host.clock

    @property
    def metadata(self) -> Metadata:
        """The request's metadata, decoded on each access."""
        return framing.decode_metadata(self.head.fields)

    @property
    def is_done(self) -> bool:
        """Whether the call has ended: nothing more can be sent."""
        return self._is_done

    def time_remaining(self) -> float | None:
        """Return seconds until the deadline, None without one."""
        return None if self.deadline is None else self.deadline - self._host.clock.monotonic()

    def set_initial_metadata(self, metadata: Pairs) -> None:
        """Add initial metadata, which is sent in the response headers before the first message."""
        self._initial = self._initial + framing.encode_metadata(metadata)

    def set_trailing_metadata(self, metadata: Pairs) -> None:
        """Add trailing metadata, which is sent with the call's final status."""
        self._trailing = self._trailing + framing.encode_metadata(metadata)

    def fail(self, error: GrpcError) -> None:
        """End the call with an error."""
        self._send_status(error.code, error.message, error.details, framing.encode_metadata(error.metadata))

    # for the transport

    def set_deadline(self, seconds: float, deadlines: Deadlines) -> None:
        self.deadline = self._stream.opened_at + seconds
        self._deadlines = deadlines
        self._deadline_slot = deadlines.add(self.deadline, self._on_deadline)

    def set_encoding(self, encoding: bytes) -> None:
        self._reader = MessageReader(self._limit, encoding)

    def drained(self) -> None:
        """Do nothing: no writer waits for this stream to drain."""

    def going_away(self) -> None:
        """Do nothing: on shutdown, a unary call is allowed to finish."""

    def was_reset(self, code: int, message: str, *, is_unprocessed: bool) -> None:
        if not self._is_done:
            self._close(Status.CANCELLED)
            self._release(framing.error_of_reset(code, message, is_unprocessed=is_unprocessed))

    def _on_deadline(self) -> None:
        self._cancel(GrpcError(Status.DEADLINE_EXCEEDED, "deadline exceeded"))

    def _cancel(self, error: GrpcError) -> None:
        """Cancel the call, delivering the error to both the client and the handler."""
        if not self._is_done:
            ServerCall.fail(self, error)
            self._release(error)

    def _release(self, error: GrpcError | None) -> None:
        """Detach the handler of a closed call. ``error`` is the cancellation cause, if any."""
        del error
        if self._task is not None:
            self._task.cancel()
        else:
            self._stream.release()

    def _messages_of(self, data: bytes) -> list[bytes]:
        """Feed request body data to the message reader and return the gRPC messages that it completes."""
        reader = self._reader
        if reader is None:
            reader = self._reader = MessageReader(self._limit)
        messages = reader.feed(data) if data else []
        if self._kept or reader.buffered:
            self._keep(reader.buffered)
        return messages

    @property
    def _is_between(self) -> bool:
        """Whether the input is at a message boundary."""
        return self._reader is None or self._reader.is_between

    def _keep(self, size: int) -> None:
        """Record that this call now buffers ``size`` bytes of a partial message.

        Raises GrpcError with RESOURCE_EXHAUSTED if that exceeds the connection's limit for partial messages.
        """
        host = self._host
        host.incomplete_bytes += size - self._kept
        self._kept = size
        if size and host.incomplete_bytes > host.most_incomplete_bytes:
            raise GrpcError(Status.RESOURCE_EXHAUSTED, "too much of incomplete messages waits on this connection")
        if (budget := self._method.budget) is not None:
            if size:
                budget.hold(self, size, self._evict)
            else:
                budget.release(self)

    def _evict(self) -> None:
        self._cancel(GrpcError(Status.UNAVAILABLE, "too many requests are unfinished, and this was the oldest"))
        self._reader = None

    def _close(self, code: int) -> None:
        self._is_done = True
        self._method.ended(code)
        if self._kept:
            self._keep(0)
        if self._host.is_observed:
            seconds = self._host.clock.monotonic() - self._stream.opened_at
            headers = headers_of(self.head.fields)
            self._host.observe(RequestRecord("gRPC", "POST", self.method, 200, code, seconds, self._host.peer, headers))
        if self._deadlines is not None:
            self._deadlines.remove(self._deadline_slot, self._on_deadline)

    def _frame(self, message: bytes) -> bytes:
        if self.compression:
            return framing.frame_compressed(message, self.compression)
        return framing.PREFIX.pack(0, len(message)) + message

    def _head_block(self) -> bytes:
        if not self._initial and not self.compression:
            return HEAD_BLOCK
        encoding = [(b"grpc-encoding", self.compression)] if self.compression else []
        return encode_plain([*HEAD_FIELDS, *encoding, *self._initial])

    def _send_reply(self, message: bytes) -> None:
        """Send the single response message and end the call with status OK."""
        if self._is_done:
            return
        self._close(Status.OK)
        trailers = OK_BLOCK if not self._trailing else encode_plain([(b"grpc-status", b"0"), *self._trailing])
        self._stream.respond(self._head_block(), self._frame(message), trailers)

    def _send_status(self, code: int, message: str, details: bytes, metadata: list[Field]) -> None:
        if self._is_done:
            return
        self._close(code)
        trailers: list[Field] = [(b"grpc-status", b"%d" % code)]
        if message:
            trailers.append((b"grpc-message", framing.quote_message(message)))
        if details:
            trailers += framing.encode_metadata([("grpc-status-details-bin", details)])
        trailers += self._trailing
        trailers += metadata
        if self._sent_head:
            self._stream.send_trailers(encode_plain(trailers))
        else:
            self._stream.send_headers(encode_plain([*HEAD_FIELDS, *self._initial, *trailers]), end=True)

    def _spawn(self, work: Awaitable[object]) -> None:
        task = self._host.loop.create_task(self._run(work), name=f"grpc {self.method}")
        task.add_done_callback(lambda _: self._on_task_done(work))
        self._task = task
        self._host.own(task)

    async def _run(self, work: Awaitable[object]) -> None:
        try:
            await work
        except asyncio.CancelledError:
            self.fail(GrpcError(Status.CANCELLED, "the server cancelled the call"))
            raise
        except Exception as error:  # noqa: BLE001 - logged there, and told to the client
            self.fail(status_of(error, self.method))

    def _on_task_done(self, work: Awaitable[object]) -> None:
        self._stream.release()
        if asyncio.iscoroutine(work):
            work.close()  # a task that was cancelled before its first step has not begun it


class LongReply:
    """A response message of ``size`` bytes, whose ``chunks`` are taken only as fast as the client reads them."""

    def __init__(self, size: int, chunks: Iterator[bytes]) -> None:
        self.size = size
        self.chunks = chunks


type UnaryHandler = Callable[[bytes, "UnaryCall"], bytes | list[bytes] | Awaitable[bytes | LongReply] | None]


class UnaryCall(ServerCall):
    """A unary call. A task is created only if the handler returns an awaitable."""

    __slots__ = ("_handler", "_message", "_writable")

    def __init__(
        self, stream: Stream, head: RequestHead, host: StreamHost, method: Method, handler: UnaryHandler
    ) -> None:
        super().__init__(stream, head, host, method)
        self._handler = handler
        self._message: bytes | None = None
        self._writable: asyncio.Future[None] | None = None

    def received(self, data: bytes, *, is_end: bool) -> None:
        if self._is_done:
            return
        message = None
        try:
            if is_end and self._reader is None:
                message = framing.only_message(data, self._limit)
            if message is None:
                message = self._collect(data, is_end=is_end)
        except GrpcError as error:
            self.fail(error)
            self._stream.release()
            return
        self._stream.consumed(len(data))
        if message is not None:
            self._call(message)

    def _collect(self, data: bytes, *, is_end: bool) -> bytes | None:
        """Buffer request body data. Returns the call's single request message if ``is_end``, and None before."""
        for message in self._messages_of(data):
            if self._message is not None:
                raise GrpcError(Status.INTERNAL, "more than one message in a unary call")
            self._message = message
        if not is_end:
            return None
        only, self._message = self._message, None
        if only is None or not self._is_between:
            raise GrpcError(Status.INTERNAL, "a unary call without its message")
        return only

    def trailers_received(self, fields: list[Field]) -> None:
        del fields
        self.received(b"", is_end=True)

    def _call(self, message: bytes) -> None:
        try:
            reply = self._handler(message, self)
        except Exception as error:  # noqa: BLE001 - logged there, and told to the client
            self.fail(status_of(error, self.method))
            self._stream.release()
            return
        if isinstance(reply, bytes):
            self._send_reply(reply)
            self._stream.release()
        elif isinstance(reply, list):
            self._send_reply_in_pieces(reply)
            self._stream.release()
        elif reply is not None:
            self._spawn(reply)

    def _send_reply_in_pieces(self, pieces: list[bytes]) -> None:
        if self._is_done or self.compression or self._trailing:
            self._send_reply(b"".join(pieces))
            return
        self._close(Status.OK)
        self._stream.send_headers(self._head_block())
        self._stream.send_data(framing.PREFIX.pack(0, sum(map(len, pieces))))
        for piece in pieces:
            self._stream.send_data(piece)
        self._stream.send_trailers(OK_BLOCK)

    def answer(self, reply: bytes | GrpcError) -> None:
        """End a unary call whose handler returned None, with ``reply``: the encoded response or a ``GrpcError``.

        Call it exactly once, even if the client has gone, because it frees the stream's concurrency slot.
        """
        self._stream.release()
        if isinstance(reply, GrpcError):
            self.fail(reply)
        else:
            self._send_reply(reply)

    async def _run(self, work: Awaitable[object]) -> None:
        await super()._run(self._answer_with(work))

    async def _answer_with(self, work: Awaitable[object]) -> None:
        reply = await work
        if not isinstance(reply, LongReply):
            self._send_reply(cast("bytes", reply))
        elif self.compression:
            self._send_reply(b"".join(reply.chunks))
        elif not self._is_done:
            await self._send_long_reply(reply)

    async def _send_long_reply(self, reply: LongReply) -> None:
        prefix = framing.PREFIX.pack(0, reply.size)
        self._sent_head = True
        self._stream.send_headers(self._head_block())
        self._stream.send_data(prefix)
        piece = TimeSlice()
        for chunk in reply.chunks:
            self._stream.send_data(chunk)
            while self._stream.queued > LOW_WATER:
                self._stream.is_watched = True
                self._writable = self._host.loop.create_future()
                await self._writable
            await piece.next()
        self._send_status(Status.OK, "", b"", [])

    def drained(self) -> None:
        if self._writable is not None and not self._writable.done():
            self._writable.set_result(None)


class StreamCall(ServerCall):
    """A streaming call driven by callbacks, without a task.

    ``send`` and ``send_framed`` never block; unsent data is buffered, and ``pending`` is its size in bytes.
    """

    __slots__ = ("callbacks", "ends_when_going_away")

    def __init__(
        self,
        stream: Stream,
        head: RequestHead,
        host: StreamHost,
        method: Method,
        open_call: Callable[[StreamCall], CallCallbacks],
    ) -> None:
        super().__init__(stream, head, host, method)
        self.ends_when_going_away = True
        """Whether a server shutdown ends the call with UNAVAILABLE instead of waiting for it."""
        self.callbacks: CallCallbacks = open_call(self)

    @property
    def pending(self) -> int:
        return self._stream.queued

    def send(self, message: bytes) -> None:
        self.send_framed(self._frame(message))

    def send_framed(self, data: bytes) -> None:
        """Send messages that are already framed by ``framing.frame``, so that one encoding can serve many calls."""
        if not self._is_done:
            if not self._sent_head:
                self.send_head()
            self._stream.send_data(data)

    def send_head(self) -> None:
        """Send the initial metadata now, ahead of any message."""
        if not self._sent_head and not self._is_done:
            self._sent_head = True
            self._stream.send_headers(self._head_block())

    def finish(self) -> None:
        """End the call with status OK, after the messages already sent."""
        if self._is_done:
            return
        self.send_head()
        self._send_status(Status.OK, "", b"", [])
        self._release(None)

    def fail(self, error: GrpcError) -> None:
        if not self._is_done:
            super().fail(error)
            self._release(None)

    def watch_writable(self) -> None:
        """Request one ``on_writable`` callback, for when at most 64 KiB are buffered."""
        if self._stream.queued <= LOW_WATER:
            self._host.loop.call_soon(self.drained)
        else:
            self._stream.is_watched = True

    def received(self, data: bytes, *, is_end: bool) -> None:
        if self._is_done:
            return
        if self._stream.queued > self._host.most_unsent_bytes:
            self._cancel(GrpcError(Status.RESOURCE_EXHAUSTED, "the replies to earlier messages are not read"))
            return
        try:
            messages = self._messages_of(data)
        except GrpcError as error:
            self.fail(error)
            return
        self._take(len(data))
        try:
            for message in messages:
                self.callbacks.on_message(message)
            if is_end:
                self._half_closed()
        except Exception as failure:  # noqa: BLE001 - logged there, and told to the client
            self.fail(status_of(failure, self.method))

    def trailers_received(self, fields: list[Field]) -> None:
        del fields
        self.received(b"", is_end=True)

    def drained(self) -> None:
        if self._is_done:
            return
        try:
            self.callbacks.on_writable()
        except Exception as error:  # noqa: BLE001 - logged there, and told to the client
            self.fail(status_of(error, self.method))

    def going_away(self) -> None:
        if self.ends_when_going_away:
            self._cancel(GrpcError(Status.UNAVAILABLE, "the server is shutting down"))

    def _take(self, size: int) -> None:
        self._stream.consumed(size)

    def _half_closed(self) -> None:
        if not self._is_between:
            raise GrpcError(Status.INTERNAL, "the last message is incomplete")
        self.callbacks.on_half_close()

    def _release(self, error: GrpcError | None) -> None:
        self._stream.release()
        try:
            self.callbacks.on_end(error)
        except Exception:
            _logger.exception("on_end of %s failed", self.method)


class AsyncCall(StreamCall):
    """A streaming call served by a coroutine. Unread messages are bounded by the stream's flow control window."""

    __slots__ = ("_messages", "_owed", "_waiting_bytes", "_wake", "_writable", "is_half_closed")

    def __init__(
        self,
        stream: Stream,
        head: RequestHead,
        host: StreamHost,
        method: Method,
        serve: Callable[[AsyncCall], Awaitable[None]],
    ) -> None:
        self._messages: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._owed = 0
        self._wake: asyncio.Future[None] | None = None
        self._writable: asyncio.Future[None] | None = None
        self.is_half_closed = False
        super().__init__(stream, head, host, method, lambda _: self)
        self._spawn(serve(self))

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        message = await self.receive()
        if message is None:
            raise StopAsyncIteration
        return message

    async def receive(self) -> bytes | None:
        """Return the client's next message, or None after the client has half-closed the call."""
        while not self._messages:
            if self.is_half_closed:
                return None
            self._wake = self._host.loop.create_future()
            await self._wake
        message = self._messages.popleft()
        self._waiting_bytes -= len(message) + MESSAGE_OVERHEAD
        if self._waiting_bytes <= QUEUE_BYTES // 2:
            owed, self._owed = self._owed, 0
            self._stream.consumed(owed)
        return message

    async def write(self, message: bytes) -> None:
        """Send a message, waiting while the send buffer is full."""
        self.send(message)
        while self._stream.queued > LOW_WATER and not self._is_done:
            self._stream.is_watched = True
            if self._writable is None or self._writable.done():
                self._writable = self._host.loop.create_future()
            await asyncio.shield(self._writable)

    # CallCallbacks

    def on_message(self, message: bytes) -> None:
        self._messages.append(message)
        self._waiting_bytes += len(message) + MESSAGE_OVERHEAD
        self._wake_reader()

    def on_half_close(self) -> None:
        self.is_half_closed = True
        self._wake_reader()

    def on_writable(self) -> None:
        if self._writable is not None and not self._writable.done():
            self._writable.set_result(None)

    def on_end(self, error: GrpcError | None) -> None:
        self.on_writable()
        if error is not None and self._task is not None:
            self._task.cancel()

    def _wake_reader(self) -> None:
        if self._wake is not None and not self._wake.done():
            self._wake.set_result(None)

    def _take(self, size: int) -> None:
        if self._waiting_bytes <= QUEUE_BYTES:
            self._stream.consumed(size)
        else:
            self._owed += size

    def _release(self, error: GrpcError | None) -> None:
        if self._task is None or self._task.done():
            self._stream.release()
        self.on_end(error)
