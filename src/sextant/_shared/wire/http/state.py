"""The state shared by the connections of one server."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field, fields
from email.utils import formatdate
from typing import Final, Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.exposition import family
from sextant._shared.wire.http.messages import Handler, Request
from sextant._shared.wire.http.observer import Observer, RequestRecord, Traffic
from sextant._shared.wire.http.stream_handlers import StreamHandler
from sextant._shared.wire.http.tasks import WorkerTasks
from sextant._shared.wire.http.timers import TimerWheel
from sextant._shared.wire.limits import Limits

FLUSHES_PER_TURN: Final = 200
"""The maximum number of connections flushed before yielding to the event loop (about 3 ms)."""

_LAST_SECONDS: Final = 1.0
"""How long to wait for aborted connections to report that they are closed; usually one loop iteration."""


@dataclass(slots=True)
class Stats:
    """An HTTP server's counters since it was created."""

    accepted: int = 0
    refused: int = 0
    requests: int = 0
    handshake_failures: int = 0
    protocol_errors: int = 0
    timeouts: int = 0
    stalled: int = 0
    silent: int = 0
    paced: int = 0
    """How often the TLS handshake rate limit left connections waiting in the backlog."""
    refused_streams: int = 0
    overrun_streams: int = 0
    handler_errors: int = 0
    h2_connections: int = 0
    h2_traffic: Traffic = field(default_factory=Traffic)
    abuses: dict[str, int] = field(default_factory=dict)
    """HTTP/2 connections closed for peer misbehavior, by the name of the limit or error."""

    def abuse(self, name: str) -> None:
        self.abuses[name] = self.abuses.get(name, 0) + 1

    def exposition(self) -> list[str]:
        """Return the counters as lines of the Prometheus text format. Exceeded limits are labelled by name."""
        counts = {item.name: getattr(self, item.name) for item in fields(self) if item.type is int}
        events = [f'{{event="{name}"}} {count}' for name, count in counts.items()]
        abuses = [f'{{limit="{name}"}} {count}' for name, count in self.abuses.items()]
        return [
            *family("sextant_transport_events_total", "counter", "What happened to connections and requests.", *events),
            *family("sextant_transport_abuses_total", "counter", "Connections ended, by the limit they hit.", *abuses),
        ]


class Closable(Protocol):
    """The interface through which a server shuts down one of its connections."""

    def drain(self) -> None:
        """Shut this connection down gracefully: finish the requests in flight and accept no new ones."""
        ...

    def abort(self) -> None: ...


class Flushable(Protocol):
    """An output buffer that is flushed once per event loop iteration."""

    is_dirty: bool

    def flush(self) -> None: ...


class ConnectionLimiter:
    """Limits the number of connections, in total and per remote address."""

    def __init__(self, limits: Limits) -> None:
        self._max_connections = limits.max_connections()
        self._max_per_peer = limits.connections_per_peer
        self._open = 0
        self._per_peer: dict[str, int] = {}

    def admit(self, address: str) -> Callable[[], None] | None:
        """Admit a connection and return its release function, or None if a limit is reached.

        ``address`` is the remote IP address, or empty for a peer that counts only towards the total.
        """
        count = self._per_peer.get(address, 0)
        if self._open >= self._max_connections or (address and count >= self._max_per_peer):
            return None
        self._open += 1
        if address:
            self._per_peer[address] = count + 1
        return lambda: self._release(address)

    def _release(self, address: str) -> None:
        self._open -= 1
        if address:
            count = self._per_peer[address] - 1
            if count:
                self._per_peer[address] = count
            else:
                del self._per_peer[address]


@dataclass(slots=True)
class ServerState:
    """The state shared by all connections of one HTTP server: its handler, limits and event loop services."""

    handler: Handler
    limits: Limits
    clock: Clock
    loop: asyncio.AbstractEventLoop
    logger: logging.Logger
    wheel: TimerWheel
    admission: ConnectionLimiter
    stats: Stats
    stream_handler: StreamHandler | None = None
    observer: Observer | None = None
    connections: set[Closable] = field(default_factory=set)
    tasks: WorkerTasks = field(init=False)
    is_draining: bool = False
    quiet: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the last connection and task have ended after draining began."""
    _dirty: list[Flushable] = field(default_factory=list)
    _date: str = ""
    _date_line: bytes = b""
    _date_second: int = 0

    def __post_init__(self) -> None:
        self.tasks = WorkerTasks(self.loop, self._note_end)

    def mark_dirty(self, outbound: Flushable) -> None:
        """Schedule a single flush of ``outbound``, after all writes of this event loop iteration."""
        if outbound.is_dirty:
            return
        outbound.is_dirty = True
        self._dirty.append(outbound)
        if len(self._dirty) == 1:
            self.loop.call_soon(self._flush_dirty)

    def _flush_dirty(self) -> None:
        batch, self._dirty = self._dirty[:FLUSHES_PER_TURN], self._dirty[FLUSHES_PER_TURN:]
        if self._dirty:
            self.loop.call_soon(self._flush_dirty)
        for outbound in batch:
            outbound.is_dirty = False
            outbound.flush()

    def served(self, protocol: str, request: Request, status: int, since: float) -> None:
        """Report a completed request to the server's observer, if any.

        ``protocol`` is the HTTP version, and ``since`` the monotonic time at which the request began.
        """
        if self.observer is not None:
            seconds = self.clock.monotonic() - since
            self.observe(
                RequestRecord(
                    protocol, request.method, request.path, status, None, seconds, request.peer, request.headers
                )
            )

    def observe(self, served: RequestRecord) -> None:
        if self.observer is not None:
            try:
                self.observer(served)
            except Exception:
                self.logger.exception("the observer of requests failed")

    def forget(self, connection: Closable) -> None:
        self.connections.discard(connection)
        self._note_end()

    def _note_end(self) -> None:
        if self.is_draining and not self.connections and not self.tasks.busy:
            self.quiet.set()

    def begin_draining(self) -> None:
        self.is_draining = True
        for connection in list(self.connections):
            connection.drain()
        self._note_end()

    async def abort_all(self) -> None:
        """Abort every connection, cancel the handlers and wait for them to end."""
        for connection in list(self.connections):
            connection.abort()
        await self.tasks.close()
        busy = list(self.tasks.busy)
        for task in busy:
            task.cancel()
        if busy:
            _, stuck = await asyncio.wait(busy, timeout=self.limits.drain_seconds)
            for task in stuck:
                self.logger.error("handler %s ignores its cancellation", task.get_name())
            if stuck:
                return
        self._note_end()
        try:
            await asyncio.wait_for(self.quiet.wait(), _LAST_SECONDS)
        except TimeoutError:
            self.logger.error("%d connections could not be dropped", len(self.connections))  # noqa: TRY400 - no trace to tell

    def date(self) -> str:
        """Return the value of the Date header, cached per second."""
        self.date_line()
        return self._date

    def date_line(self) -> bytes:
        """Return the Date field as a line of HTTP/1.1."""
        second = int(self.clock.now())
        if second != self._date_second:
            self._date_second = second
            self._date = formatdate(second, usegmt=True)
            self._date_line = f"date: {self._date}\r\n".encode()
        return self._date_line
