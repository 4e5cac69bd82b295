"""A client's HTTP/1.1 connection, which carries one request at a time."""

import asyncio
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.wire.http.h1 import END, End, ProtocolError, ResponseHead, ResponseParser
from sextant._shared.wire.http.outbound import WriteBuffer
from sextant._shared.wire.http.sockets import keep_alive
from sextant._shared.wire.limits import ClientLimits

if TYPE_CHECKING:
    from sextant._shared.wire.http import h1_lenient, raw
else:
    h1_lenient = DeferredModule("sextant._shared.wire.http.h1_lenient")
    raw = DeferredModule("sextant._shared.wire.http.raw")


class BrokenConnectionError(Exception):
    """The connection closed or violated the protocol before the response was complete."""


class ClientConnection(asyncio.Protocol):
    """A client's HTTP/1.1 connection. It sends one request at a time and reads the response with backpressure."""

    def __init__(self, limits: ClientLimits, on_lost: Callable[[ClientConnection], None]) -> None:
        self._limits = limits
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._parser: ResponseParser | h1_lenient.LenientResponseParser = (
            h1_lenient.LenientResponseParser(limits.head) if limits.lenient_responses else ResponseParser(limits.head)
        )
        self._waiter: asyncio.Future[None] | None = None
        self._error: Exception | None = None
        self._is_lost = False
        self._keep_alive = True
        self._is_at_end = True
        self._is_cut_short = False
        self._ended = asyncio.Event()
        self._transport: asyncio.Transport
        self._outbound: WriteBuffer
        self.idle_since = 0.0
        self.has_received = False
        """Whether any bytes of the response to the last request have arrived."""

    @property
    def is_reusable(self) -> bool:
        """Whether the connection can be reused: the response was fully read and both sides allow keep-alive."""
        return (
            self._keep_alive
            and self._is_at_end
            and not self._is_cut_short
            and not self._is_lost
            and not self._parser.buffered
            and not self._transport.is_closing()
            and self._outbound.is_clear
        )

    @property
    def is_lost(self) -> bool:
        return self._is_lost

    def send(self, method: str, head: bytes, body: bytes) -> None:
        """Send a request, given its encoded request line and headers as ``head``.

        ``method`` tells the parser whether the response has a body. ``body`` is written with backpressure, and the
        response may be read meanwhile.
        """
        self._keep_alive = True
        self._is_at_end = False
        self.has_received = False
        self._parser.expect(method)
        self._outbound.write(head)
        self._outbound.write(body)
        self._outbound.flush()

    async def send_more(self, piece: bytes) -> bool:
        """Send the next piece of the request's body, and wait until the server takes more.

        Return False if it has begun to answer or has hung up. The rest of the body must not be sent then.
        """
        self._outbound.write(piece)
        self._outbound.flush()
        while not (self._outbound.is_clear or self.has_received or self._is_lost):
            self._outbound.on_empty = self._wake
            await self._wait()
        self._is_cut_short = self.has_received or self._is_lost
        return not self._is_cut_short

    async def head(self) -> ResponseHead:
        head = await self._event()
        assert isinstance(head, ResponseHead)
        self._keep_alive = head.keep_alive
        return head

    async def piece(self) -> bytes:
        """Return the next chunk of the response body, or ``b""`` at its end."""
        if self._is_at_end:
            return b""
        event = await self._event()
        if isinstance(event, bytes):
            return event
        assert event is END
        self._is_at_end = True
        return b""

    def take_over(self) -> raw.RawConnection:
        """Detach the raw connection after a 101 Switching Protocols."""
        return raw.RawConnection(self._transport, self._outbound, self._parser.take_rest(), self.connection_lost)

    def close(self) -> None:
        # A second close disables abort on asyncio's TLS transport.
        if not self._transport.is_closing():
            self._transport.close()

    def abort(self) -> None:
        self._transport.abort()

    async def wait_lost(self) -> None:
        await self._ended.wait()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not registered as one
        self._outbound = WriteBuffer(self._transport, self._loop)
        keep_alive(transport)

    def data_received(self, data: bytes) -> None:
        if sys.platform == "win32":
            data = bytes(data)  # after a pause, the proactor loop passes a bytearray
        if self._is_at_end:
            self._transport.abort()  # nobody asked: whatever this is, the next reply must not be mixed with it
            return
        self.has_received = True
        self._parser.receive(data)
        if self._waiter is None and self._parser.buffered > self._limits.read_ahead_bytes:
            self._transport.pause_reading()
        self._wake()

    def eof_received(self) -> bool:
        self._parser.receive_eof()
        self._keep_alive = False
        self._wake()
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_lost = True
        self._error = exc
        self._parser.receive_eof()
        self._outbound.lose()
        self._ended.set()
        self._wake()
        self._on_lost(self)

    def pause_writing(self) -> None:
        self._outbound.pause()

    def resume_writing(self) -> None:
        self._outbound.resume()

    async def _event(self) -> ResponseHead | bytes | End:
        while True:
            try:
                event = self._parser.next_event()
            except ProtocolError as error:
                raise BrokenConnectionError(self._reason(error)) from error
            if event is not None:
                self._read_on()
                return event
            if self._is_lost:
                raise BrokenConnectionError(self._reason(None))
            self._read_on()
            await self._wait()

    async def _wait(self) -> None:
        self._waiter = self._loop.create_future()
        try:
            await self._waiter
        finally:
            self._waiter = None

    def _reason(self, error: Exception | None) -> str:
        if self._error is not None and not isinstance(self._error, ConnectionAbortedError):
            return f"connection lost: {self._error}"
        return str(error) if error is not None else "connection closed by the server"

    def _read_on(self) -> None:
        if not self._is_lost and self._parser.buffered <= self._limits.read_ahead_bytes:
            self._transport.resume_reading()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
