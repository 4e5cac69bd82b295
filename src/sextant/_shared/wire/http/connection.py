"""A server's HTTP/1.1 connection: request parsing, pipelining, timeouts and shutdown."""

import asyncio
import math
import sys
from collections.abc import Callable
from enum import Enum
from typing import Final, cast

from sextant._shared.wire.http import heads
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.exchange import Exchange
from sextant._shared.wire.http.h1 import END, End, ProtocolError, RequestHead, RequestParser
from sextant._shared.wire.http.h2.frames import PREFACE
from sextant._shared.wire.http.h2_server import H2ServerConnection
from sextant._shared.wire.http.messages import BodyReadError, Handler, Peer
from sextant._shared.wire.http.outbound import WriteBuffer
from sextant._shared.wire.http.raw import RawConnection
from sextant._shared.wire.http.sockets import chosen_protocol, keep_alive, peer_of, reset_on_close
from sextant._shared.wire.http.state import ServerState

BODY_BYTES_PER_SECOND: Final = 1024
REQUESTS_PER_TURN: Final = 16
"""The maximum number of pipelined requests answered before yielding to other connections."""


class Phase(Enum):
    """The connection's state, which determines the timeout that applies."""

    IDLE = "idle"
    HEAD = "head"
    REPLY = "reply"
    BODY = "body"
    DISCARD = "discard"
    LINGER = "linger"


IDLE: Final = Phase.IDLE
HEAD: Final = Phase.HEAD
REPLY: Final = Phase.REPLY
BODY: Final = Phase.BODY
DISCARD: Final = Phase.DISCARD
LINGER: Final = Phase.LINGER


class Connection(asyncio.Protocol):
    """Parses requests, runs one ``Exchange`` at a time and enforces the connection's limits.

    Pipelined requests stay unparsed while one is in flight, and reading pauses beyond ``read_ahead_bytes``. Until then
    a disconnect is still noticed and cancels the handler. A ``refusal`` answers in place of the server's handlers.
    """

    outbound: WriteBuffer
    peer: Peer

    def __init__(self, state: ServerState, release: Callable[[], None], refusal: Handler | None = None) -> None:
        self.state = state
        self.refusal = refusal
        self.slot: int | None = None
        self._release = release
        self._transport: asyncio.Transport | None = None
        self._parser = RequestParser(state.limits.head)
        self._exchange: Exchange | None = None
        self._phase = IDLE
        self._deadline = math.inf
        self._body_since = 0.0
        self._body_waited = 0.0
        self._discarded = 0
        self._lingers_until = 0.0
        self._silent_seconds = 0.0
        self._is_lost = False
        self._is_beginning = False
        self._is_choked = False
        """Whether reading is paused."""
        self._looked_at_by = math.inf
        """The latest time of this connection's next timeout check."""
        self._opening: bytes | None = b"" if state.limits.http2 else None
        """The first bytes received, kept while they could still be the HTTP/2 preface."""

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast("asyncio.Transport", transport)  # uvloop's is not registered as one
        self._transport = transport
        protocol = chosen_protocol(transport)
        if protocol == "h2":
            self._become_h2(transport, b"")
            return
        if protocol is not None:
            self._opening = None
        self.outbound = WriteBuffer(transport, self.state.loop)
        self.outbound.note_time(self.state.clock.monotonic())
        self.peer = peer_of(transport)
        keep_alive(transport)
        self.state.connections.add(self)
        self.state.stats.accepted += 1
        self._looked_at_by = self.state.clock.monotonic() + self.state.limits.stall_seconds / 3
        self.state.wheel.schedule(self, self._looked_at_by)
        self._enter(HEAD, self.state.limits.header_seconds)

    def data_received(self, data: bytes) -> None:
        if sys.platform == "win32":
            data = bytes(data)  # after a pause, the proactor loop passes a bytearray
        if self._phase is LINGER:
            if not self.state.is_draining:
                self._silent_seconds = 0.0
            return
        if self._opening is not None:
            data = self._opening + data
            if data.startswith(PREFACE[:4]):
                self._leave_for_h2(data)
                return
            self._opening = data if PREFACE.startswith(data) else None
            if self._opening is not None:
                return
        self._parser.receive(data)
        if self._exchange is None:
            self._begin_requests()
        elif self._phase is DISCARD:
            self._discard_body()
        else:
            self._body_arrived(self._exchange)

    def _leave_for_h2(self, opening: bytes) -> None:
        assert self._transport is not None
        self.state.wheel.forget(self)
        self.state.stats.accepted -= 1
        self._become_h2(self._transport, opening)
        self.state.connections.discard(self)

    def _become_h2(self, transport: asyncio.Transport, opening: bytes) -> None:
        """Hand the still unused connection over to HTTP/2. ``opening`` holds the bytes read so far."""
        connection = H2ServerConnection(self.state, self._release, self.refusal)
        transport.set_protocol(connection)
        connection.connection_made(transport)
        if opening:
            connection.data_received(opening)

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        if self._is_lost:
            return
        self._is_lost = True
        self._release()
        self.state.wheel.forget(self)
        self.outbound.lose()
        if self._exchange is not None:
            self._exchange.lost()
        self.state.forget(self)

    def give_up_unless_made(self) -> None:
        """Release the connection's slot in the limits if it was never established."""
        if self._transport is None and not self._is_lost:
            self._is_lost = True
            self._release()

    def pause_writing(self) -> None:
        self.outbound.pause()

    def resume_writing(self) -> None:
        self.outbound.resume()

    # for the exchange

    def next_body_event(self) -> bytes | End | None:
        event = self._parser.next_event()
        assert not isinstance(event, RequestHead)
        self._read_on()
        return event

    def await_body(self) -> None:
        now = self.state.clock.monotonic()
        if self._phase is not BODY:
            self._body_waited = 0.0
        self._body_since = now
        received = self._exchange.body_received if self._exchange else 0
        allowed = self.state.limits.body_seconds + received / BODY_BYTES_PER_SECOND
        if self._exchange is not None and self._exchange.request.is_open_ended:
            allowed = math.inf
        self._enter(BODY, allowed - self._body_waited)
        self._read_on()

    def exchange_done(self) -> None:
        exchange = self._exchange
        if self._is_lost or exchange is None or exchange.raw is not None:
            return
        if not exchange.keep_alive or self.state.is_draining:
            self._finish(needs_linger=not exchange.body_ended)
        elif exchange.body_ended:
            self._end_message()
        else:
            exchange.body_ended = True
            self._discarded = 0
            self._enter(DISCARD, self.state.limits.header_seconds)
            self._discard_body()

    def take_over(self) -> RawConnection:
        assert self._transport is not None
        self._enter(REPLY, math.inf)
        return RawConnection(self._transport, self.outbound, self._parser.take_rest(), self.connection_lost)

    def abort(self) -> None:
        if self._transport is not None:
            if self._exchange is not None and self._exchange.is_close_delimited and not self._is_lost:
                reset_on_close(self._transport)
            self._transport.abort()

    # for the server

    def drain(self) -> None:
        exchange = self._exchange
        if exchange is None:
            if self._phase is not LINGER and self._transport is not None:
                self.outbound.flush()
                self._transport.close()
        elif exchange.stream is not None:
            exchange.stream.close()
        elif exchange.raw is not None and exchange.task is not None:
            exchange.task.cancel()

    # requests

    def _begin_requests(self) -> None:
        """Start the buffered requests in order, until one does not complete immediately."""
        if self._exchange is not None or self._phase is LINGER or self._is_lost:
            return
        parser = self._parser
        self._is_beginning = True
        for _ in range(REQUESTS_PER_TURN):
            try:
                event = parser.next_event()
            except ProtocolError as error:
                self._refuse(error)
                break
            if type(event) is not RequestHead:
                if self._phase is IDLE and (parser.is_in_message or parser.buffered):
                    self._enter(HEAD, self.state.limits.header_seconds)
                break
            self._start(event)
            if self._phase is not IDLE or not parser.buffered:
                break
        else:
            self.state.loop.call_soon(self._begin_requests)
        self._is_beginning = False

    def _start(self, head: RequestHead) -> None:
        state = self.state
        state.stats.requests += 1
        exchange = self._exchange = Exchange(self, head)
        if not head.has_body:
            self._parser.skip_end()
        self._phase, self._deadline = REPLY, math.inf
        exchange.task = task = state.tasks.run(exchange.run())
        if task is not None:
            task.set_name(f"http {head.method} {exchange.request.path}")

    def _body_arrived(self, exchange: Exchange) -> None:
        if self._phase is BODY:
            self._body_waited += self.state.clock.monotonic() - self._body_since
            self._deadline = math.inf
        exchange.input_arrived()
        if not exchange.is_waiting_for_body and self._parser.buffered > self.state.limits.read_ahead_bytes:
            assert self._transport is not None
            self._is_choked = True
            self._transport.pause_reading()

    def _discard_body(self) -> None:
        """Discard the unread request body, up to a limit, so that the connection can be reused."""
        try:
            while self._discarded <= self.state.limits.discarded_body_bytes:
                event = self._parser.next_event()
                if event is None:
                    self._read_on()
                    return
                if event is END:
                    self._end_message()
                    return
                assert isinstance(event, bytes)
                self._discarded += len(event)
        except ProtocolError:
            self.state.stats.protocol_errors += 1
        self._finish(needs_linger=True)

    def _end_message(self) -> None:
        self._exchange = None
        self._enter(IDLE, self.state.limits.idle_seconds)
        if not self._is_beginning and self._parser.buffered:
            self.state.loop.call_soon(self._begin_requests)
        if self._is_choked:
            self._read_on()

    def _read_on(self) -> None:
        if self._is_choked and self._parser.buffered <= self.state.limits.read_ahead_bytes:
            assert self._transport is not None
            self._is_choked = False
            self._transport.resume_reading()

    def _refuse(self, error: ProtocolError | BodyReadError) -> None:
        """Respond to malformed input with an error and close the connection."""
        if isinstance(error, ProtocolError):
            self.state.stats.protocol_errors += 1
        self.state.logger.debug("refused request from %s: %s", self.peer.address, error)
        reply = plain(error.status, str(error))
        assert isinstance(reply.body, bytes)
        fields = [*reply.headers, ("content-length", str(len(reply.body))), ("connection", "close")]
        self.outbound.write(heads.reply_head(error.status, fields))
        self.outbound.write(reply.body)
        self.outbound.flush()
        self._finish(needs_linger=True)

    def _finish(self, *, needs_linger: bool) -> None:
        """Flush the output and close the connection.

        Pass ``needs_linger`` if the peer may still be sending. Its input is then discarded until it pauses: closing
        earlier causes a TCP reset, and a client that reads only after it has sent its body never sees the response.
        """
        assert self._transport is not None
        self.outbound.flush()
        self._exchange = None
        self._parser.take_rest()
        if not needs_linger:
            self._enter(LINGER, math.inf)
            self._transport.close()
            return
        self._lingers_until = self.state.clock.monotonic() + self.state.limits.max_linger_seconds
        self._enter(LINGER, 0.0)
        self._transport.resume_reading()
        if self._transport.can_write_eof():
            self._transport.write_eof()

    # time

    def check(self, now: float) -> float:
        limits = self.state.limits
        stall_seconds = limits.stall_seconds
        if self._exchange is not None and self._exchange.raw is not None:
            stall_seconds = max(stall_seconds, self._exchange.raw.patience_seconds)
        if self.outbound.is_stalled(now, stall_seconds):
            self.state.stats.stalled += 1
            self.state.logger.debug("peer %s takes nothing: aborted", self.peer.address)
            self.abort()
            return math.inf
        if now >= self._deadline:
            self._deadline = math.inf
            self._expire()
        self._looked_at_by = min(self._deadline, now + limits.stall_seconds / 3)
        return self._looked_at_by

    def _enter(self, phase: Phase, seconds: float) -> None:
        self._phase = phase
        if seconds == math.inf:
            self._deadline = math.inf
            return
        self._deadline = self.state.clock.monotonic() + seconds
        if self._deadline < self._looked_at_by:
            self._looked_at_by = self._deadline
            self.state.wheel.schedule(self, self._deadline)

    def _expire(self) -> None:
        assert self._transport is not None
        if self._phase is not LINGER:
            self.state.stats.timeouts += 1
        if self._phase is HEAD and self._parser.is_in_message:
            self._refuse(ProtocolError("the request's head did not arrive in time", 408))
        elif self._phase is BODY and self._exchange is not None:
            self._exchange.input_failed(BodyReadError("the request's body does not arrive in time", 408))
        elif self._phase is LINGER:
            self._linger()
        else:
            self._transport.close()

    def _linger(self) -> None:
        """Abort a lingering connection once its peer is silent, or has had enough time.

        Silence is counted in timer ticks, since the clock also runs while a busy event loop leaves input unread.
        """
        limits = self.state.limits
        if self._silent_seconds >= limits.linger_seconds or self.state.clock.monotonic() >= self._lingers_until:
            self.abort()
        else:
            self._silent_seconds += limits.resolution_seconds
            self._enter(LINGER, 0.0)
