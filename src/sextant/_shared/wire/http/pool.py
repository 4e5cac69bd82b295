"""A client's bounded HTTP/1.1 connection pool, which reuses the most recently idle connection first."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Protocol, cast
from urllib.parse import urlsplit

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.platform.sockets import unix_family
from sextant._shared.wire.dialer import connect
from sextant._shared.wire.http.client_connection import ClientConnection
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.sockets import peer_of
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS, ReloadingClientContext

if TYPE_CHECKING:
    from sextant._shared.wire.egress import EgressPolicy

CLOSE_SECONDS = 1.0

type Dialer = Callable[
    [ssl.SSLContext | None, ClientTLS | None, Callable[[], ClientConnection]], Awaitable[ClientConnection]
]


@dataclass(frozen=True, slots=True)
class Origin:
    """The server address that a client connects to: ``path`` for a unix socket, otherwise ``host`` and ``port``."""

    host: str
    port: int
    path: str
    prefix: str
    is_tls: bool

    @classmethod
    def parse(cls, url: str) -> Origin:
        parts = urlsplit(url)
        if parts.scheme == "unix":
            return cls("localhost", 0, parts.path, "", is_tls=False)
        if parts.scheme not in {"http", "https"} or not parts.hostname:
            raise ValueError(
                f"invalid server URL {url!r}: want http://HOST[:PORT], https://HOST[:PORT] or unix:///PATH"
            )
        is_tls = parts.scheme == "https"
        port = parts.port if parts.port is not None else (443 if is_tls else 80)
        host = parts.hostname.replace("%25", "%", 1) if ":" in parts.hostname else parts.hostname  # an IPv6 zone
        return cls(host, port, "", parts.path.rstrip("/"), is_tls)

    @property
    def authority(self) -> str:
        """The value of the Host header."""
        if self.path:
            return "localhost"
        host = f"[{self.host}]" if ":" in self.host else self.host
        return host if self.port == (443 if self.is_tls else 80) else f"{host}:{self.port}"

    def __str__(self) -> str:
        return f"unix://{self.path}" if self.path else f"{'https' if self.is_tls else 'http'}://{self.authority}"


async def dial[P: asyncio.Protocol](
    origin: Origin,
    context: ssl.SSLContext | None,
    tls: ClientTLS | None,
    make: Callable[[], P],
    addresses: Sequence[str] = (),
) -> P:
    """Connect to ``origin`` and return the asyncio protocol, which the factory ``make`` creates.

    TLS is used if the SSL ``context`` is given. The server's certificate must then have the name or URI that ``tls``
    specifies, if any. If ``addresses`` are given, only they are dialled.
    """
    if origin.path:
        unix_family()  # raises where there are no Unix sockets
        return (await asyncio.get_running_loop().create_unix_connection(make, origin.path))[1]
    name = tls.server_name if tls is not None else None
    transport, protocol = await connect(
        make, origin.host, origin.port, addresses=addresses, context=context, server_name=name
    )
    if context is not None:
        check_server_uri(transport, tls)
    return protocol


async def dial_permitted[P: asyncio.Protocol](
    egress: EgressPolicy, origin: Origin, context: ssl.SSLContext | None, tls: ClientTLS | None, make: Callable[[], P]
) -> P:
    """Connect to ``origin``, but only at an address or unix socket that the policy ``egress`` permits.

    Returns the asyncio protocol, which the factory ``make`` creates. TLS is used if the SSL ``context`` is given, and
    ``tls`` may specify the server's expected identity.

    Raises:
        EgressDeniedError: the policy denies the destination.

    """
    if origin.path:
        return await dial(replace(origin, path=str(await egress.check_file(Path(origin.path)))), context, tls, make)
    return await dial(origin, context, tls, make, await egress.resolve(origin.host, origin.port))


def check_server_uri(transport: asyncio.BaseTransport, tls: ClientTLS | None) -> None:
    """Close the connection if the server's certificate lacks the URI SAN that ``tls`` requires."""
    if tls is None or (expected := tls.server_uri) is None:
        return
    identity = peer_of(transport).identity
    found = identity.uris if identity is not None else ()
    if expected not in found:
        cast("asyncio.Transport", transport).abort()
        raise ssl.SSLCertVerificationError(f"the server is {', '.join(found) or 'nobody'}, want {expected}")


class Pool:
    """A connection pool. A connection from ``take`` or ``connect`` is returned with ``give_back`` or closes itself."""

    def __init__(
        self, origin: Origin, tls: ClientTLS | None, limits: ClientLimits, clock: Clock, dialer: Dialer | None = None
    ) -> None:
        self._dial: Dialer = dialer or partial(dial, origin)
        self._origin = origin
        self._limits = limits
        self._clock = clock
        self._context = ReloadingClientContext(tls or ClientTLS()) if origin.is_tls else None
        self._tls = tls
        self._idle: list[ClientConnection] = []
        self._open: dict[ClientConnection, ssl.SSLContext | None] = {}
        self._slots = asyncio.Semaphore(limits.connections)
        self._is_closed = False

    async def take(self, *, fresh: bool) -> tuple[ClientConnection, bool]:
        """Acquire a connection, waiting while the pool is at its limit. Returns it and whether it is a reused one.

        With ``fresh``, a new connection is opened even if an idle one exists.

        Raises:
            TransportError: no connection can be made.

        """
        self._check_open()
        await self._slots.acquire()
        try:
            self._check_open()
            if not fresh:
                self._drop_aged()
                while self._idle:
                    connection = self._idle.pop()
                    if connection.is_reusable and not self._is_outdated(connection):
                        return connection, True
                    connection.abort()
            return await self.connect(), False
        except BaseException:
            self._slots.release()
            raise

    def give_back(self, connection: ClientConnection) -> None:
        """Return a connection to the pool. It is reused only if its response was fully read."""
        self._slots.release()
        if self._is_closed or not connection.is_reusable or len(self._idle) >= self._limits.idle_connections:
            connection.abort()
            return
        connection.idle_since = self._clock.monotonic()
        self._idle.append(connection)

    def drop_idle(self) -> None:
        """Close the idle connections, after one has failed silently: what has lost it has usually lost them all."""
        idle, self._idle = self._idle, []
        for connection in idle:
            connection.abort()

    async def connect(self) -> ClientConnection:
        """Open a connection for a protocol upgrade. It does not count against the pool's limit.

        Raises:
            TransportError: the server is unreachable, or the TLS handshake failed.

        """
        self._check_open()
        try:
            async with timeout(self._clock, self._limits.connect_seconds):
                connection = await self._open_connection()
        except TimeoutError as error:
            raise TransportError(f"connect to {self._origin}: timed out", sent=False) from error
        except OSError as error:
            reason = str(error) or type(error).__name__
            raise TransportError(f"connect to {self._origin}: {reason}", sent=False) from error
        if self._is_closed:
            connection.abort()
        self._check_open()
        return connection

    async def close(self) -> None:
        self._is_closed = True
        self._idle.clear()
        await close_connections(list(self._open))

    async def _open_connection(self) -> ClientConnection:
        context = self._context.current() if self._context else None
        connection = await self._dial(context, self._tls, self._make)
        if not connection.is_lost:
            self._open[connection] = context
        return connection

    def _is_outdated(self, connection: ClientConnection) -> bool:
        context = self._context
        return context is not None and context.has_replaced(self._open.get(connection), self._clock.monotonic())

    def _make(self) -> ClientConnection:
        return ClientConnection(self._limits, self._lost)

    def _lost(self, connection: ClientConnection) -> None:
        self._open.pop(connection, None)
        if connection in self._idle:
            self._idle.remove(connection)

    def _drop_aged(self) -> None:
        oldest = self._clock.monotonic() - self._limits.idle_seconds
        while self._idle and self._idle[0].idle_since < oldest:
            self._idle.pop(0).close()

    def _check_open(self) -> None:
        if self._is_closed:
            raise TransportError("the client is closed", sent=False)


class _Closable(Protocol):
    def close(self) -> None: ...

    def abort(self) -> None: ...

    async def wait_lost(self) -> None: ...


async def close_connections(connections: Sequence[_Closable]) -> None:
    """Close connections in an orderly way, and abort them if that takes over ``CLOSE_SECONDS``."""
    for connection in connections:
        connection.close()
    try:
        async with asyncio.timeout(CLOSE_SECONDS):
            for connection in connections:
                await connection.wait_lost()
    except TimeoutError:
        for connection in connections:
            connection.abort()
