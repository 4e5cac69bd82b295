"""Client-side gRPC calls."""

import asyncio
from collections import deque
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable

from sextant._shared.foundation.clock import Timer, call_later
from sextant._shared.wire.grpc import framing
from sextant._shared.wire.grpc.compression import is_known
from sextant._shared.wire.grpc.framing import MESSAGE_OVERHEAD, GrpcError, MessageReader, Metadata, Status
from sextant._shared.wire.http.h2.stream import LOW_WATER, Stream
from sextant._shared.wire.http.h2_client import H2ClientConnection
from sextant._shared.wire.http.hpack import Field

QUEUE_BYTES = 256 * 1024
_DEADLINE_EXCEEDED = "deadline exceeded"


class _Call:
    """The base class of client-side gRPC calls. It parses the status, messages and trailers of one HTTP/2 stream."""

    __slots__ = ("_connection", "_error", "_fields", "_is_done", "_limit", "_reader", "_stream", "_trailers")

    def __init__(self, connection: H2ClientConnection, stream: Stream, limit: int) -> None:
        self._connection = connection
        self._stream = stream
        self._limit = limit
        self._reader = MessageReader(limit)
        self._fields: list[Field] | None = None
        self._trailers: list[Field] = []
        self._is_done = False
        self._error: GrpcError | None = None

    @property
    def initial_metadata(self) -> Metadata:
        """The response's initial metadata, once received."""
        return framing.decode_metadata(self._fields or [])

    @property
    def trailing_metadata(self) -> Metadata:
        """The response's trailing metadata, once the call has ended."""
        return framing.decode_metadata(self._trailers)

    # sink

    def responded(self, status: int, fields: list[Field]) -> None:
        values = dict(fields)
        self._fields = fields
        content_type = values.get(b"content-type", b"")
        if b"grpc-status" in values:
            self._trailers, self._fields = fields, []
            self._close(framing.error_of(fields))
        elif status != 200 or not content_type.startswith(b"application/grpc"):
            self._close(framing.error_of_http(status, content_type))
        elif b"grpc-encoding" in values:
            encoding = values[b"grpc-encoding"]
            if not is_known(encoding):
                text = encoding.decode("latin-1")
                self._close(GrpcError(Status.INTERNAL, f"the server's grpc-encoding {text!r} is not supported"))
            elif encoding != b"identity":
                self._reader = MessageReader(self._limit, encoding)

    def received(self, data: bytes, *, is_end: bool) -> None:
        if self._is_done:
            return
        try:
            if data:
                for message in self._reader.feed(data):
                    self._take(message)
                self._credit(len(data))
        except GrpcError as error:
            self._close(error)
            return
        if is_end:
            self._close(GrpcError(Status.INTERNAL, "the server ended the call without a status"))

    def trailers_received(self, fields: list[Field]) -> None:
        if self._is_done:
            return
        self._trailers = fields
        error = framing.error_of(fields)
        if error is None and not self._reader.is_between:
            error = GrpcError(Status.INTERNAL, "the last message is incomplete")
        self._close(error)

    def was_reset(self, code: int, message: str, *, is_unprocessed: bool) -> None:
        if not self._is_done:
            if self._connection.is_lost or self._connection.core.failure is not None:
                self._close(GrpcError(Status.UNAVAILABLE, message, is_unprocessed=is_unprocessed))
            else:
                self._close(framing.error_of_reset(code, message, is_unprocessed=is_unprocessed))

    def drained(self) -> None:
        """Do nothing: no writer waits for this stream to drain."""

    def _take(self, message: bytes) -> None:
        raise NotImplementedError

    def _credit(self, size: int) -> None:
        self._stream.consumed(size)

    def _close(self, error: GrpcError | None) -> None:
        self._is_done = True
        self._error = error
        self._connection.done(self._stream)


class UnaryClientCall(_Call):
    """A unary call on the client."""

    __slots__ = ("_ended", "_message")

    def __init__(self, connection: H2ClientConnection, stream: Stream, limit: int) -> None:
        super().__init__(connection, stream, limit)
        self._message: bytes | None = None
        self._ended: asyncio.Future[None] = connection.loop.create_future()

    @property
    def message(self) -> bytes:
        """The response message, available after ``wait`` returns."""
        assert self._message is not None
        return self._message

    async def wait(self, seconds: float | None) -> None:
        """Wait for the complete response, for at most ``seconds``. None means no deadline.

        Raises:
            GrpcError: the call failed.

        """
        timer = None
        if seconds is not None:
            timer = call_later(self._connection.clock, seconds, self._on_deadline)
        try:
            await self._ended
        except asyncio.CancelledError:
            self._close(GrpcError(Status.CANCELLED, "cancelled by the caller"))
            raise
        finally:
            if timer is not None:
                timer.cancel()
        if self._error is not None:
            raise self._error
        if self._message is None:
            raise GrpcError(Status.INTERNAL, "the server sent no message")

    def _on_deadline(self) -> None:
        if not self._is_done:
            self._close(GrpcError(Status.DEADLINE_EXCEEDED, _DEADLINE_EXCEEDED))

    def _take(self, message: bytes) -> None:
        if self._message is not None:
            raise GrpcError(Status.INTERNAL, "the server sent more than one message")
        self._message = message

    def _close(self, error: GrpcError | None) -> None:
        if not self._is_done:
            super()._close(error)
            if not self._ended.done():
                self._ended.set_result(None)


class ClientCall(_Call):
    """A streaming call on the client. Unread messages are bounded by the stream's flow control window."""

    __slots__ = ("_frame", "_messages", "_owed", "_timer", "_waiting_bytes", "_wake", "_writable")

    def __init__(
        self, connection: H2ClientConnection, stream: Stream, limit: int, frame: Callable[[bytes], bytes]
    ) -> None:
        super().__init__(connection, stream, limit)
        self._frame = frame
        self._messages: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._owed = 0
        self._wake: asyncio.Future[None] | None = None
        self._writable: asyncio.Future[None] | None = None
        self._timer: Timer | None = None

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        message = await self.receive()
        if message is None:
            raise StopAsyncIteration
        return message

    async def head(self) -> Metadata:
        """Wait for and return the response's initial metadata.

        Raises:
            GrpcError: the call failed before the metadata arrived.

        """
        while self._fields is None and not self._is_done:
            await self._wait()
        if self._fields is None and self._error is not None:
            raise self._error
        return self.initial_metadata

    async def receive(self) -> bytes | None:
        """Return the next response message, or None if the call has ended with status OK.

        Raises:
            GrpcError: the call ended with another status.

        """
        while not self._messages:
            if self._is_done:
                if self._error is not None:
                    raise self._error
                return None
            await self._wait()
        message = self._messages.popleft()
        self._waiting_bytes -= len(message) + MESSAGE_OVERHEAD
        if self._owed and self._waiting_bytes <= QUEUE_BYTES // 2:
            owed, self._owed = self._owed, 0
            self._stream.consumed(owed)
        return message

    async def send(self, message: bytes, *, end: bool = False) -> None:
        """Send a message, waiting while the send buffer is full. Does nothing after the call has ended.

        With ``end``, it is the last message, and the call is half-closed.
        """
        self._stream.send_data(self._frame(message), end=end)
        while self._stream.queued > LOW_WATER and not self._is_done:
            self._stream.is_watched = True
            if self._writable is None or self._writable.done():
                self._writable = self._connection.loop.create_future()
            await asyncio.shield(self._writable)

    async def send_all(self, messages: Iterable[bytes] | AsyncIterable[bytes]) -> None:
        """Send all messages, then half-close the call."""
        if isinstance(messages, AsyncIterable):
            async for message in messages:
                await self.send(message)
        else:
            for message in messages:
                await self.send(message)
        await self.end()

    async def end(self) -> None:
        """Half-close the call: no more messages will be sent."""
        self._stream.send_data(b"", end=True)

    def cancel(self) -> None:
        """End the call now, if it has not ended."""
        self._close(GrpcError(Status.CANCELLED, "cancelled by the caller"))

    def set_deadline(self, seconds: float) -> None:
        self._timer = call_later(self._connection.clock, seconds, self._on_deadline)

    # sink

    def responded(self, status: int, fields: list[Field]) -> None:
        super().responded(status, fields)
        self._wake_reader()

    def drained(self) -> None:
        if self._writable is not None and not self._writable.done():
            self._writable.set_result(None)

    def _on_deadline(self) -> None:
        self._close(GrpcError(Status.DEADLINE_EXCEEDED, _DEADLINE_EXCEEDED))

    def _take(self, message: bytes) -> None:
        self._messages.append(message)
        self._waiting_bytes += len(message) + MESSAGE_OVERHEAD
        self._wake_reader()

    def _credit(self, size: int) -> None:
        if self._waiting_bytes <= QUEUE_BYTES:
            self._stream.consumed(size)
        else:
            self._owed += size

    def _close(self, error: GrpcError | None) -> None:
        if self._is_done:
            return
        super()._close(error)
        if self._timer is not None:
            self._timer.cancel()
        self.drained()
        self._wake_reader()

    async def _wait(self) -> None:
        if self._wake is not None:
            raise RuntimeError("another task is already waiting for this call")
        self._wake = self._connection.loop.create_future()
        try:
            await self._wake
        finally:
            self._wake = None

    def _wake_reader(self) -> None:
        if self._wake is not None and not self._wake.done():
            self._wake.set_result(None)
