"""The asyncio protocol for HTTP/2 connections, shared by client and server."""

import asyncio
import sys
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.http.h2.connection import Connection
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
from sextant._shared.wire.http.h2.stream import Stream
from sextant._shared.wire.http.observer import Traffic
from sextant._shared.wire.limits import H2Limits

SLICE_BYTES: Final = 256 * 1024
HIGH_WATER: Final = 256 * 1024
"""The transport's write buffer limit, and so the most data that can delay a PING acknowledgement."""
LOW_WATER: Final = 64 * 1024
TURN_BYTES: Final = 1024 * 1024
STALL_BYTES: Final = 1024
"""A peer or stream that accepts fewer bytes than this within the stall timeout is stalled."""
ENDS_PER_TURN: Final = 16
"""The number of streams notified of a lost connection per loop iteration, since each may cancel a handler."""
KEEPALIVE_PING: Final = b"sextant?"


class H2Protocol(asyncio.Protocol):
    """Feeds input to the HTTP/2 state machine, dispatches its events, and flushes once per loop iteration."""

    is_dirty = False

    def __init__(
        self, loop: asyncio.AbstractEventLoop, clock: Clock, limits: H2Limits, traffic: Traffic, *, is_client: bool
    ) -> None:
        self.loop = loop
        self.clock = clock
        self.h2_limits = limits
        self.core = Connection(limits, is_client=is_client, now=clock.monotonic())
        self.is_lost = False
        self._traffic = traffic
        self._is_receiving = False
        self._is_behind = False
        """Whether reading is paused because input is waiting for the next loop iteration."""
        self._ends: Sequence[StreamReset] = ()
        """Stream resets not yet delivered to their sinks."""
        self._is_paused = False
        self._is_closing = False
        self._transport: asyncio.Transport
        self._handed = 0
        self._flushed = 0
        self._progress_at = 0.0
        self._heard_at = 0.0
        self._pinged_at: float | None = None
        self._stalls: dict[int, tuple[int, float]] = {}

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not registered as one
        self._transport.set_write_buffer_limits(high=HIGH_WATER, low=LOW_WATER)
        self._heard_at = self._progress_at = self.clock.monotonic()
        self.core.sender.wake = self._wake
        self._wake()

    def data_received(self, data: bytes) -> None:
        if sys.platform == "win32":
            data = bytes(data)  # after a pause, the proactor loop passes a bytearray
        if self._is_closing:
            return
        self._traffic.received += len(data)
        now = self.clock.monotonic()
        self._heard_at = now
        self._pinged_at = None
        self._is_receiving = True
        try:
            dispatch = _DISPATCH
            events = self.core.receive(data, now)
            if self.core.failure is not None:
                events = self._put_off_ends(events)
            for event in events:
                if type(event) is DataReceived:
                    event.stream.sink.received(event.data, is_end=event.is_end)
                else:
                    dispatch[type(event)](self, event)
        finally:
            self._is_receiving = False
        self.answer()
        if self.core.is_behind and not self._is_behind:
            self._is_behind = True
            self._transport.pause_reading()
            self.loop.call_soon(self._read_on)

    def _read_on(self) -> None:
        """Continue processing input that was deferred to this loop iteration."""
        self._is_behind = False
        if self.is_lost:
            return
        self.data_received(b"")
        if not self._is_behind:
            self._transport.resume_reading()

    def _put_off_ends(self, events: list[Event]) -> list[Event]:
        """Return ``events`` without the stream resets, which are delivered over the next event loop iterations.

        A closed connection resets all its streams at once, and each reset may cancel a handler.
        """
        ends = [event for event in events if type(event) is StreamReset]
        if ends:
            if not self._ends:
                self.loop.call_soon(self._tell_ends)
            self._ends = [*self._ends, *ends]
        return [event for event in events if type(event) is not StreamReset]

    def _tell_ends(self) -> None:
        batch, self._ends = self._ends[:ENDS_PER_TURN], self._ends[ENDS_PER_TURN:]
        if self._ends:
            self.loop.call_soon(self._tell_ends)
        for event in batch:
            self.on_reset(event)
        if self.is_lost and not self._ends:
            self.on_gone()

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        if self.is_lost:
            return
        self.is_lost = True
        message = "connection lost" if exc is None else f"connection lost: {exc}"
        self.core.sender.wake = _nothing
        self._put_off_ends(self.core.lose(message))
        self.core.sender.clear()
        self._wake_drained()
        if not self._ends:
            self.on_gone()

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        self.flush()

    @property
    def transport(self) -> asyncio.Transport:
        return self._transport

    # output

    def flush(self) -> None:
        """Write as much output as flow control and the transport's buffer allow."""
        self.is_dirty = False
        sender = self.core.sender
        turn = TURN_BYTES
        while sender.has_output and not self._is_paused and not self.is_lost:
            if turn <= 0:
                self._wake()
                break
            chunks = sender.take(SLICE_BYTES)
            data = chunks[0] if len(chunks) == 1 else b"".join(chunks)
            turn -= len(data)
            self._handed += len(data)
            self._traffic.sent += len(data)
            self._transport.write(data)
        self._wake_drained()
        if self.core.is_finished and not sender.has_output and not self.is_lost:
            self.finish()

    def answer(self) -> None:
        """Flush the output produced by processing input."""
        self.flush()

    def schedule_flush(self) -> None:
        """Schedule a single ``flush`` for later in this loop iteration."""
        raise NotImplementedError

    def abort(self) -> None:
        if not self.is_lost:
            self._transport.abort()

    def _wake(self) -> None:
        if not self._is_receiving and not self.is_dirty and not self.is_lost:
            self.schedule_flush()

    def _wake_drained(self) -> None:
        for stream in self.core.sender.take_drained():
            if stream.sink is not None:
                stream.sink.drained()

    def finish(self) -> None:
        """Close the connection once the last frame has been written."""
        self._close()

    def _close(self) -> None:
        """Close the transport after its buffered output."""
        if not self._is_closing:
            self._is_closing = True
            self._transport.close()

    # events

    def on_gone(self) -> None:
        """Hook: the connection is lost and all its streams have been notified."""

    def on_request(self, event: RequestReceived) -> None:
        raise NotImplementedError

    def on_large_head(self, event: HeadTooLarge) -> None:
        raise NotImplementedError

    def on_response(self, event: ResponseReceived) -> None:
        raise NotImplementedError

    def on_data(self, event: DataReceived) -> None:
        event.stream.sink.received(event.data, is_end=event.is_end)

    def on_trailers(self, event: TrailersReceived) -> None:
        event.stream.sink.trailers_received(event.fields)

    def on_reset(self, event: StreamReset) -> None:
        self._stalls.pop(event.stream.id, None)
        if event.stream.sink is not None:
            event.stream.sink.was_reset(event.code, event.message, is_unprocessed=event.is_unprocessed)

    def on_refusal(self, event: StreamRefused) -> None:
        """Hook: a stream was refused before any handler started."""

    def on_settings(self, event: SettingsReceived) -> None:
        """Hook: the peer's SETTINGS may have changed its limits."""

    def on_ping_ack(self, event: PingAcknowledged) -> None:
        """Hook: a PING was acknowledged. Any input already counts for keepalive."""

    def on_goaway(self, event: GoAwayReceived) -> None:
        """Hook: GOAWAY was received, and the affected streams have already been reset."""

    def on_failure(self, event: ConnectionFailed) -> None:
        raise NotImplementedError

    # time

    def check_health(self, now: float, stall_seconds: float) -> bool:
        """Enforce the keepalive and stall timeouts at the time ``now``. Returns False if the connection was closed.

        A peer is stalled if it accepts almost none of the pending output for ``stall_seconds``.
        """
        if self._is_stalled(now, stall_seconds):
            self.on_stall()
            self.abort()
            return False
        self._reset_stalled(now, stall_seconds)
        every = self.h2_limits.keepalive_seconds
        if every is None:
            return True
        if self._pinged_at is not None:
            if now - self._pinged_at >= self.h2_limits.keepalive_timeout_seconds:
                self.on_silence()
                self.abort()
                return False
        elif now - self._heard_at >= every:
            self._pinged_at = now
            self.core.ping(KEEPALIVE_PING)
        return True

    def on_stall(self) -> None:
        """Hook: the peer has timed out. A subclass may count this in its metrics."""

    def on_silence(self) -> None:
        """Hook: the peer has timed out. A subclass may count this in its metrics."""

    def _is_stalled(self, now: float, seconds: float) -> bool:
        """Whether output has been pending for ``seconds`` while the peer accepted almost none of it."""
        waiting = self._transport.get_write_buffer_size()
        sender = self.core.sender
        is_behind = waiting > 0 or (sender.window <= 0 and sender.has_waiting())
        flushed = self._handed - waiting
        if not is_behind or flushed - self._flushed >= STALL_BYTES:
            self._flushed = flushed
            self._progress_at = now
        return now - self._progress_at >= seconds

    def _reset_stalled(self, now: float, seconds: float) -> None:
        """Reset streams that flow control has blocked for too long."""
        stalls = self._stalls
        for stream in list(self.core.streams.values()):
            if not stream.queued:
                stalls.pop(stream.id, None)
                continue
            sent, since = stalls.get(stream.id, (-STALL_BYTES, now))
            if stream.sent - sent >= STALL_BYTES:
                stalls[stream.id] = (stream.sent, now)
            elif now - since >= seconds:
                stalls.pop(stream.id, None)
                self.on_stall()
                self._drop(stream)

    def _drop(self, stream: Stream) -> None:
        stream.reset()
        if stream.sink is not None:
            stream.sink.was_reset(8, "the peer takes nothing", is_unprocessed=False)


def _nothing() -> None:
    """The no-op wake-up callback of a closed connection."""


_DISPATCH: Final[dict[type[Event], Callable[[H2Protocol, Any], None]]] = {
    RequestReceived: lambda self, event: self.on_request(event),
    ResponseReceived: lambda self, event: self.on_response(event),
    DataReceived: lambda self, event: self.on_data(event),
    TrailersReceived: lambda self, event: self.on_trailers(event),
    StreamReset: lambda self, event: self.on_reset(event),
    StreamRefused: lambda self, event: self.on_refusal(event),
    HeadTooLarge: lambda self, event: self.on_large_head(event),
    SettingsReceived: lambda self, event: self.on_settings(event),
    PingAcknowledged: lambda self, event: self.on_ping_ack(event),
    GoAwayReceived: lambda self, event: self.on_goaway(event),
    ConnectionFailed: lambda self, event: self.on_failure(event),
}
