"""A server's HTTP/2 connection: stream dispatch, timeouts and graceful shutdown."""

import asyncio
import math
from collections.abc import Callable
from random import uniform
from typing import Final

from sextant._shared.wire.http.h2.events import ConnectionFailed, HeadTooLarge, RequestReceived, StreamRefused
from sextant._shared.wire.http.h2.frames import ErrorCode, code_name
from sextant._shared.wire.http.h2.stream import NOBODY
from sextant._shared.wire.http.h2_exchange import H2Exchange
from sextant._shared.wire.http.h2_protocol import H2Protocol
from sextant._shared.wire.http.hpack import encode_plain
from sextant._shared.wire.http.messages import Handler, Peer
from sextant._shared.wire.http.observer import RequestRecord
from sextant._shared.wire.http.sockets import keep_alive, peer_of
from sextant._shared.wire.http.state import ServerState

DRAIN_SECONDS: Final = 1.0
"""How long to wait for the acknowledgement of the PING sent with the first GOAWAY."""
_TOO_LARGE: Final = encode_plain([(b":status", b"431"), (b"content-length", b"0")])


class H2ServerConnection(H2Protocol):
    """A server's HTTP/2 connection.

    Each request is offered to the server's ``StreamHandler`` (such as gRPC) first, and otherwise goes to the ordinary
    HTTP handler.
    """

    peer: Peer

    def __init__(self, state: ServerState, release: Callable[[], None], refusal: Handler | None = None) -> None:
        super().__init__(state.loop, state.clock, state.limits.h2, state.stats.h2_traffic, is_client=False)
        self.state = state
        self.refusal = refusal
        self.slot: int | None = None
        self._release = release
        self._idle_since = 0.0
        self._drain_by = math.inf
        self._made_at = 0.0
        self._ends_at = math.inf
        self._cut_at = math.inf
        self._lingers_until = math.inf
        self._is_watched = False
        """Whether timeout checks run at the frequency that open streams need."""
        self.incomplete_bytes = 0
        self.most_incomplete_bytes = state.limits.h2.incomplete_message_bytes
        self.most_unsent_bytes = state.limits.h2.unsent_bytes
        self.waiting: set[H2Exchange] = set()
        """Exchanges whose handler waits for body bytes."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        state = self.state
        self.peer = peer_of(transport)
        keep_alive(transport)
        state.connections.add(self)
        state.stats.accepted += 1
        state.stats.h2_connections += 1
        now = self._made_at = self._idle_since = state.clock.monotonic()
        age = state.limits.h2.max_age_seconds
        if age is not None:
            self._ends_at = now + age * uniform(0.9, 1.1)  # noqa: S311 - spreads clients, guards nothing
        state.wheel.schedule(self, min(now + state.limits.header_seconds, now + self._idle_interval(), self._ends_at))
        if state.is_draining:
            self.drain()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.is_lost:
            return
        super().connection_lost(exc)
        self._release()
        self.state.wheel.forget(self)

    def on_gone(self) -> None:
        self.state.forget(self)

    def own(self, task: asyncio.Task[None]) -> None:
        self.state.tasks.own(task)

    @property
    def is_observed(self) -> bool:
        return self.state.observer is not None

    def observe(self, served: RequestRecord) -> None:
        self.state.observe(served)

    def schedule_flush(self) -> None:
        self.state.mark_dirty(self)

    def answer(self) -> None:
        self.state.mark_dirty(self)

    def drain(self) -> None:
        """Begin a graceful shutdown. Open streams may finish, and long-lived ones are told to end."""
        if self.is_lost:
            return
        self.core.announce_end()
        self._drain_by = self.clock.monotonic() + DRAIN_SECONDS
        self.state.wheel.schedule(self, self._drain_by)
        for stream in list(self.core.streams.values()):
            if stream.sink is not None:
                stream.sink.going_away()
        if not self.core.streams:
            self.core.settle_end()

    # events

    def on_request(self, event: RequestReceived) -> None:
        stream, state = event.stream, self.state
        state.stats.requests += 1
        self._idle_since = self._heard_at
        if not stream.is_local_open:  # reset by what came with it: no handler begins
            stream.sink = NOBODY
            stream.release()
            return
        if not self._is_watched:
            self._is_watched = True
            state.wheel.schedule(self, self._heard_at + self._busy_interval())
        taker = state.stream_handler if self.refusal is None else None
        sink = taker.open_stream(stream, event.head, self) if taker is not None else None
        if sink is None:
            exchange = H2Exchange(self, stream, event.head, is_end=event.is_end)
            stream.sink = exchange
            exchange.start()
            return
        stream.sink = sink
        if event.is_end:
            sink.received(b"", is_end=True)

    def on_large_head(self, event: HeadTooLarge) -> None:
        self.state.stats.abuse("header_list")
        event.stream.sink = NOBODY  # for the body that came with it
        taker = self.state.stream_handler
        if taker is None or not taker.refuse_head(event.stream, event.fields):
            event.stream.send_headers(_TOO_LARGE, end=True)
        event.stream.release()

    def on_failure(self, event: ConnectionFailed) -> None:
        self.state.stats.protocol_errors += 1
        self.state.stats.abuse(event.abuse or code_name(event.code).lower())
        self.state.logger.debug(
            "closed connection of %s: %s: %s", self.peer.address, code_name(event.code), event.message
        )

    def on_refusal(self, event: StreamRefused) -> None:
        del event
        self.state.stats.refused_streams += 1

    def on_stall(self) -> None:
        self.state.stats.stalled += 1

    def on_silence(self) -> None:
        self.state.stats.silent += 1

    # time

    def await_body(self, exchange: H2Exchange, until: float) -> None:
        self.waiting.add(exchange)
        self.state.wheel.schedule(self, until)

    def finish(self) -> None:
        """Close, lingering if the peer may still be sending, so that a TCP reset does not destroy our last frames."""
        transport, core = self._transport, self.core
        may_be_sending = core.failure is not None or core.goaway_received is not None or self.state.is_draining
        if not may_be_sending or not transport.can_write_eof():
            self._close()
        elif not self._is_closing:
            self._is_closing = True
            try:
                transport.write_eof()
            except OSError:  # the peer was quicker
                transport.close()
            self._lingers_until = self.clock.monotonic() + self.state.limits.linger_seconds
            self.state.wheel.schedule(self, self._lingers_until)

    def check(self, now: float) -> float:
        if self._is_closing:
            if now >= self._lingers_until:
                self.abort()
            return self._lingers_until
        if now >= self._cut_at:
            self.abort()
            return math.inf
        if self._is_late(now):
            self._time_out("a header block or the preface did not arrive in time")
            return self._lingers_until
        if not self.check_health(now, self.state.limits.stall_seconds):
            return math.inf
        self._check_end(now)
        for exchange in list(self.waiting):
            exchange.check(now)
        self.flush()
        return self._next_check(now)

    def _check_end(self, now: float) -> None:
        if now >= self._drain_by:
            self._drain_by = math.inf
            self.core.settle_end()
        if now >= self._ends_at:
            self._ends_at = math.inf
            self._cut_at = now + (self.h2_limits.max_age_grace_seconds or math.inf)
            self.drain()
        if self.core.streams:
            self._idle_since = now
        elif now - self._idle_since >= (self.h2_limits.max_idle_seconds or math.inf):
            self.drain()
        elif now - max(self._idle_since, self._heard_at) >= self.state.limits.idle_seconds:
            self.core.settle_end()

    def _next_check(self, now: float) -> float:
        core = self.core
        self._is_watched = bool(core.streams) or core.header_block_since is not None or not core.is_settled
        when = now + (self._busy_interval() if self._is_watched else self._idle_interval())
        waits = min((exchange.waits_until for exchange in self.waiting), default=math.inf)
        return min(when, waits, self._drain_by, self._ends_at, self._cut_at)

    def _busy_interval(self) -> float:
        limits = self.state.limits
        return min(limits.stall_seconds / 3, limits.header_seconds / 2, self._idle_interval())

    def _idle_interval(self) -> float:
        limits = self.state.limits
        return (
            min(limits.h2.keepalive_seconds or math.inf, limits.h2.max_idle_seconds or math.inf, limits.idle_seconds)
            / 2
        )

    def _is_late(self, now: float) -> bool:
        seconds = self.state.limits.header_seconds
        if not self.core.is_settled:
            return now - self._made_at >= seconds
        since = self.core.header_block_since
        return since is not None and now - since >= seconds

    def _time_out(self, reason: str) -> None:
        self.state.stats.timeouts += 1
        self.state.stats.abuse("slow_headers")  # a failure outside ``receive`` does not reach ``on_failure``
        self.core.fail(ErrorCode.ENHANCE_YOUR_CALM, reason)
        self.flush()
