"""A client's HTTP/2 connection, which multiplexes concurrent requests."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.http.client_connection import BrokenConnectionError
from sextant._shared.wire.http.h2.events import ConnectionFailed, GoAwayReceived, ResponseReceived, SettingsReceived
from sextant._shared.wire.http.h2.frames import ErrorCode, code_name
from sextant._shared.wire.http.h2.stream import Stream, keep
from sextant._shared.wire.http.h2_protocol import H2Protocol
from sextant._shared.wire.http.hpack import Field
from sextant._shared.wire.http.messages import Headers
from sextant._shared.wire.http.observer import Traffic
from sextant._shared.wire.http.sockets import chosen_protocol, keep_alive
from sextant._shared.wire.limits import H2Limits

STALL_SECONDS: Final = 60.0
TICK_SECONDS: Final = 5.0


class H2ClientConnection(H2Protocol):
    """A client's HTTP/2 connection. It opens streams and delivers their events to each stream's sink.

    ``on_change`` is called when the capacity for new streams may have changed.
    """

    def __init__(
        self, limits: H2Limits, clock: Clock, on_change: Callable[[H2ClientConnection], None] = lambda _: None
    ) -> None:
        super().__init__(asyncio.get_running_loop(), clock, limits, Traffic(), is_client=True)
        self._on_change = on_change
        self._timer: asyncio.TimerHandle | None = None
        self._ended = asyncio.Event()
        self._settled: asyncio.Future[None] = self.loop.create_future()
        self.goaway: GoAwayReceived | None = None
        self.idle_since = 0.0
        self._asked_at = 0.0
        self._is_retired = False

    @property
    def can_open(self) -> bool:
        """Whether a request may be sent now."""
        return not self.is_lost and not self._is_closing and not self._is_retired and self.core.can_open

    @property
    def is_usable(self) -> bool:
        """Whether requests may be sent now or later."""
        return not self.is_lost and not self._is_closing and not self._is_retired and not self.core.is_ending

    @property
    def ended_reason(self) -> str:
        if self.goaway is not None and self.goaway.code:
            debug = self.goaway.debug.decode("utf-8", "replace")
            return f"the server closed the connection: {code_name(self.goaway.code)} {debug}".rstrip()
        return "connection closed by the server"

    @property
    def is_tls(self) -> bool:
        return self._transport.get_extra_info("ssl_object") is not None

    def open(self, fields: list[Field], *, end: bool) -> Stream:
        """Open a stream by sending the request headers ``fields``. With ``end``, the request has no body.

        Call it only while ``can_open`` is true.
        """
        self._asked_at = self.clock.monotonic()
        return self.core.open(self.core.sender.encoder.encode(fields), end=end, now=self._asked_at)

    def done(self, stream: Stream) -> None:
        """Release a stream that the caller no longer needs."""
        if not stream.is_closed:
            stream.reset(ErrorCode.CANCEL)
        stream.release()
        if not self.core.streams:
            self.idle_since = self.clock.monotonic()
        self._on_change(self)

    def retire(self) -> None:
        """Open no more streams, and close soon after the last one has ended."""
        self._is_retired = True
        self._on_change(self)

    async def settled(self) -> None:
        """Wait for the server's HTTP/2 connection preface.

        Raises:
            BrokenConnectionError: the server does not speak HTTP/2.

        """
        await asyncio.shield(self._settled)

    def close(self) -> None:
        """Send GOAWAY and close. Open streams end, and their waiters are notified."""
        if not self.is_lost:
            for stream in list(self.core.streams.values()):
                stream.reset(ErrorCode.CANCEL)
                if stream.sink is not None:
                    stream.sink.was_reset(ErrorCode.CANCEL, "the connection was closed here", is_unprocessed=False)
            self.core.settle_end()
            self.flush()
            if not self.is_lost:
                self._close()

    async def wait_lost(self) -> None:
        await self._ended.wait()

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if chosen_protocol(transport) not in {None, "h2"}:
            self.pause_writing()  # the pool will drop it, and to that server the preface would be a bad request
        keep_alive(transport)
        self._schedule_tick()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.is_lost:
            return
        super().connection_lost(exc)
        self._ended.set()
        if self._timer is not None:
            self._timer.cancel()
        if not self._settled.done():
            self._settled.set_exception(
                BrokenConnectionError(f"no HTTP/2 from the server: {exc or 'connection closed'}")
            )
            self._settled.exception()  # often nobody waits for it
        self._on_change(self)

    def schedule_flush(self) -> None:
        self.is_dirty = True
        self.loop.call_soon(self.flush)

    # events

    def on_response(self, event: ResponseReceived) -> None:
        sink = event.stream.sink
        sink.responded(event.status, event.fields)
        if event.is_end:
            sink.received(b"", is_end=True)

    def on_settings(self, event: SettingsReceived) -> None:
        del event
        if not self._settled.done():
            self._settled.set_result(None)
        self._on_change(self)

    def on_goaway(self, event: GoAwayReceived) -> None:
        self.goaway = event
        self._on_change(self)

    def on_failure(self, event: ConnectionFailed) -> None:
        del event
        self._on_change(self)

    # time

    def _schedule_tick(self) -> None:
        every = min(TICK_SECONDS, (self.h2_limits.keepalive_seconds or TICK_SECONDS) / 3)
        self._timer = self.loop.call_later(every, self._tick)

    def _tick(self) -> None:
        now = self.clock.monotonic()
        if not self.core.streams and self._is_retired:
            self.close()
            return
        # A request that was given up before anything was heard leaves the connection in doubt.
        if not self.core.streams and self._heard_at >= self._asked_at and not self.h2_limits.pings_without_streams:
            self._heard_at = now  # an idle connection is not asked: servers mind
            self._pinged_at = None
        if self.check_health(now, STALL_SECONDS):
            self._schedule_tick()


class H2Reply:
    """Receives the response to one ``HttpClient`` request on an HTTP/2 stream. Its body is read with backpressure."""

    __slots__ = ("_connection", "_error", "_head", "_is_end", "_pieces", "_stream", "_waiter", "is_unprocessed")

    def __init__(self, connection: H2ClientConnection, stream: Stream) -> None:
        self._connection = connection
        self._stream: Stream | None = stream
        self._head: tuple[int, Headers] | None = None
        self._pieces: deque[bytes] = deque()
        self._is_end = False
        self._error: BrokenConnectionError | None = None
        self._waiter: asyncio.Future[None] | None = None
        self.is_unprocessed = False
        """After an error, whether the server certainly did not process the request."""

    async def head(self) -> tuple[int, Headers]:
        while self._head is None:
            await self._wait()
        return self._head

    async def piece(self) -> bytes:
        """Return the next chunk of the response body, or ``b""`` at its end."""
        while not self._pieces:
            if self._is_end:
                return b""
            await self._wait()
        data = self._pieces.popleft()
        if self._stream is not None:
            self._stream.consumed(len(data))
        return data

    def close(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            self._connection.done(stream)

    # sink

    def responded(self, status: int, fields: list[Field]) -> None:
        headers = Headers((name.decode("latin-1"), value.decode("latin-1")) for name, value in fields)
        self._head = (status, headers)
        self._wake()

    def received(self, data: bytes, *, is_end: bool) -> None:
        if data:
            keep(self._pieces, data)
        self._is_end = is_end
        self._wake()

    def trailers_received(self, fields: list[Field]) -> None:
        del fields
        self._is_end = True
        self._wake()

    def was_reset(self, code: int, message: str, *, is_unprocessed: bool) -> None:
        if code == ErrorCode.NO_ERROR and self._is_end:
            return
        self.is_unprocessed = is_unprocessed
        self._error = BrokenConnectionError(message)
        self._wake()

    def drained(self) -> None:
        """Do nothing: the request body was queued in full."""

    async def _wait(self) -> None:
        if self._error is not None:
            raise self._error
        self._waiter = self._connection.loop.create_future()
        try:
            await self._waiter
        finally:
            self._waiter = None

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)
