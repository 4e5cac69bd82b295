"""A client's HTTP/2 connection pool. It opens another connection only when the stream limit is reached."""

import asyncio
import ssl
from dataclasses import replace

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.wire.http.client_connection import BrokenConnectionError
from sextant._shared.wire.http.h2.frames import ErrorCode
from sextant._shared.wire.http.h2_client import H2ClientConnection
from sextant._shared.wire.http.memory import Signal
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.pool import Origin, close_connections, dial
from sextant._shared.wire.http.sockets import chosen_protocol
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import H2_ALPN, ClientTLS, ReloadingClientContext

H2_ONLY = ("h2",)


class Http1NegotiatedError(Exception):
    """The server chose HTTP/1.1."""


class H2Pool:
    """Selects a connection for each request.

    ``take`` avoids suspending where it can. Its result has capacity for one stream until the caller next suspends.
    """

    def __init__(
        self, origin: Origin, tls: ClientTLS | None, limits: ClientLimits, clock: Clock, *, may_be_http1: bool = False
    ) -> None:
        self._origin = origin
        self._limits = limits
        self._clock = clock
        self._h2_limits = limits.h2
        alpn = H2_ALPN if may_be_http1 else H2_ONLY
        self._context = ReloadingClientContext(tls or ClientTLS(), alpn) if origin.is_tls else None
        self._tls = tls
        self._connections: list[H2ClientConnection] = []
        self._all: dict[H2ClientConnection, ssl.SSLContext | None] = {}
        self._changed = Signal()
        self._dialling = asyncio.Lock()
        self._failures: list[TransportError] = []
        """The error of the last connection attempt, shared with everyone who waited for it."""
        self._is_closed = False
        self._is_http1 = False

    @property
    def origin(self) -> Origin:
        return self._origin

    @property
    def _is_full(self) -> bool:
        return len(self._connections) >= self._limits.h2_connections

    def _wants_another(self) -> bool:
        return self.ready() is None and not self._is_full and not self._is_closed

    def ready(self) -> H2ClientConnection | None:
        """Return a connection that can open another stream, or None if there is none."""
        for connection in self._connections:
            if connection.can_open:
                return connection
        return None

    async def take(self) -> H2ClientConnection:
        """Return a connection that can open another stream, connecting or waiting for capacity if necessary.

        Raises:
            TransportError: no connection can be made.
            Http1NegotiatedError: the server chose HTTP/1.1.

        """
        self._retire_outdated()
        while True:
            if self._is_http1:
                raise Http1NegotiatedError
            if self._is_closed:
                raise TransportError("the client is closed", sent=False)
            connection = self.ready()
            if connection is not None:
                return connection
            if self._is_full:
                await self._changed.wait()
                continue
            known = self._failures
            async with self._dialling:
                if self._failures is not known and self._failures:
                    raise TransportError(str(self._failures[0]), sent=False)
                if self._wants_another():
                    await self._try_to_connect()

    async def close(self) -> None:
        """Close every connection."""
        self._is_closed = True
        self._changed.notify()
        await close_connections(list(self._all))

    def _retire_outdated(self) -> None:
        if self._context is not None:
            for connection in list(self._connections):
                if self._context.has_replaced(self._all.get(connection), self._clock.monotonic()):
                    connection.retire()

    async def _try_to_connect(self) -> None:
        try:
            await self._connect()
        except TransportError as error:
            self._failures = [error]
            raise

    async def _connect(self) -> None:
        try:
            async with timeout(self._clock, self._limits.connect_seconds):
                context = self._context.current() if self._context else None
                connection = await dial(self._origin, context, self._tls, self._make)
                if not connection.is_lost:
                    self._all[connection] = context
                await self._shake_hands(connection)
        except TimeoutError as error:
            raise TransportError(f"connect to {self._origin}: timed out", sent=False) from error
        except (OSError, BrokenConnectionError) as error:
            reason = str(error) or type(error).__name__
            raise TransportError(f"connect to {self._origin}: {reason}", sent=False) from error
        if self._is_closed:
            connection.close()
            return
        if not connection.is_lost:
            self._connections.append(connection)

    async def _shake_hands(self, connection: H2ClientConnection) -> None:
        if chosen_protocol(connection.transport) not in {None, "h2"}:
            connection.abort()
            self._is_http1 = True
            raise Http1NegotiatedError
        try:
            await connection.settled()
        except BaseException:
            connection.abort()
            raise

    def _make(self) -> H2ClientConnection:
        return H2ClientConnection(self._h2_limits, self._clock, self._note_change)

    def _note_change(self, connection: H2ClientConnection) -> None:
        if connection.is_lost:
            self._all.pop(connection, None)
        if not connection.is_usable and connection in self._connections:
            self._connections.remove(connection)
            self._heed(connection)
        self._changed.notify()

    def _heed(self, connection: H2ClientConnection) -> None:
        """Increase the keepalive interval if the server complained of too many pings."""
        goaway = connection.goaway
        every = self._h2_limits.keepalive_seconds
        if goaway and every and goaway.code == ErrorCode.ENHANCE_YOUR_CALM and goaway.debug == b"too_many_pings":
            self._h2_limits = replace(self._h2_limits, keepalive_seconds=every * 2)
