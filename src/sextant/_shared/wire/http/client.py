"""The HTTP client: ``messages.Transport`` over TCP, TLS and unix sockets."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Literal

from sextant._shared.foundation.clock import Clock, SystemClock, timeout
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.wire.http import heads
from sextant._shared.wire.http.client_connection import BrokenConnectionError, ClientConnection
from sextant._shared.wire.http.h1 import ResponseHead
from sextant._shared.wire.http.messages import (
    ClientResponse,
    ClientStream,
    Headers,
    RawStream,
    TransportError,
    UpgradeRefusedError,
    WebSocket,
)
from sextant._shared.wire.http.pool import Dialer, Origin, Pool
from sextant._shared.wire.http.proxies import Route
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS

if TYPE_CHECKING:
    from sextant._shared.wire.egress import EgressPolicy
    from sextant._shared.wire.http import dispatch, h2_pool, h2_requests
else:
    dispatch = DeferredModule("sextant._shared.wire.http.dispatch")
    h2_pool = DeferredModule("sextant._shared.wire.http.h2_pool")
    h2_requests = DeferredModule("sextant._shared.wire.http.h2_requests")

_SAFE = frozenset({"GET", "HEAD", "OPTIONS", "TRACE"})
"""The methods that may be sent twice. A second DELETE could hit an object that has been created again."""
_OWN_FIELDS = frozenset({"host", "content-length", "transfer-encoding"})
_WITH_BODY = frozenset({"POST", "PUT", "PATCH"})
_SUSPECT_SILENCE_SECONDS = 5.0
"""A stream counts as dead if it breaks or is given up after this long without a byte."""

Pairs = Iterable[tuple[str, str]]


class HttpClient:
    """A pooling HTTP client for one server: ``https://host:port``, ``http://host:port`` or ``unix:///path``.

    A reading request is retried once if its pooled connection was closed before any response data arrived. Other
    failures are left to the caller, who can check ``TransportError.sent``. After a request or stream whose connection
    seems dead, the idle connections are closed, so that the next request does not meet another dead one.

    - ``http2``: True requires HTTP/2 (with prior knowledge if there is no TLS); "auto" uses it if the server offers it
      over TLS. WebSockets and upgrades always use HTTP/1.1.
    - ``read_idle_seconds``: the idle timeout of a streamed body. None relies on TCP keepalive (about 70 s).
    - ``host``: overrides the Host header over HTTP/1.1.
    - ``proxy``: the URL of an HTTP or SOCKS5 proxy. Requests then use HTTP/1.1.
    - ``egress``: the egress policy for a server that a tenant has named. Requests then use HTTP/1.1 too.
    """

    def __init__(
        self,
        url: str,
        tls: ClientTLS | None = None,
        *,
        limits: ClientLimits | None = None,
        clock: Clock | None = None,
        headers: Pairs = (),
        read_idle_seconds: float | None = None,
        http2: bool | Literal["auto"] = False,
        host: str = "",
        proxy: str = "",
        egress: EgressPolicy | None = None,
        _dial: Dialer | None = None,  # opens the connections, for example through a tunnel
    ) -> None:
        self._origin = Origin.parse(url)
        self._limits = limits or ClientLimits()
        self._headers = list(headers)
        self._host = host or self._origin.authority
        self._read_idle = read_idle_seconds
        self._clock = clock or SystemClock()
        if proxy and http2 is True:
            raise ValueError("HTTP/2 is not spoken through a proxy")
        if egress and http2:
            raise ValueError("HTTP/2 is not spoken under an egress policy")
        if _dial and (http2 or proxy or egress):
            raise ValueError("a dial function cannot be combined with HTTP/2, a proxy or an egress policy")
        route = Route.through(proxy, self._origin) if proxy and not self._origin.path else Route(self._origin)
        self._route = replace(route, egress=egress)
        self._pool = Pool(self._origin, tls, self._limits, self._clock, _dial or self._route.dial)
        self._h2: h2_requests.H2Requests | None = None
        if http2 is True or (http2 == "auto" and self._origin.is_tls and not proxy):
            pool = h2_pool.H2Pool(self._origin, tls, self._limits, self._clock, may_be_http1=http2 == "auto")
            self._h2 = h2_requests.H2Requests(pool, self._limits)

    async def request(
        self,
        method: str,
        target: str,
        *,
        headers: Pairs = (),
        body: bytes = b"",
        timeout_seconds: float | None = None,
    ) -> ClientResponse:
        async with timeout(self._clock, timeout_seconds):
            reply = await self._exchange(method, target, headers, body)
            try:
                content = await self._collect(reply)
            finally:
                reply.close()
        return ClientResponse(reply.status, reply.headers, content)

    async def stream(
        self,
        method: str,
        target: str,
        *,
        headers: Pairs = (),
        body: bytes = b"",
        timeout_seconds: float | None = None,
        read_idle_seconds: float | None = None,
    ) -> ClientStream:
        async with timeout(self._clock, timeout_seconds):
            reply = await self._exchange(method, target, headers, body)
        return _Stream(reply, read_idle_seconds or self._read_idle, self._clock, self._pool.drop_idle)

    async def websocket(self, target: str, *, subprotocols: Iterable[str] = (), headers: Pairs = ()) -> WebSocket:
        def upgrade(method: str, fields: Pairs) -> Awaitable[tuple[Headers, RawStream]]:
            return self.upgrade(method, target, headers=fields)

        return await dispatch.open_websocket(upgrade, subprotocols, headers, self._limits.websocket_message_bytes)

    async def upgrade(self, method: str, target: str, *, headers: Pairs = ()) -> tuple[Headers, RawStream]:
        fields = list(headers)
        if not any(name.lower() == "connection" for name, _ in fields):
            fields.append(("connection", "Upgrade"))
        message = self._head(method, target, fields, b"")
        connection = await self._pool.connect()
        raw: RawStream | None = None
        try:
            async with timeout(self._clock, self._limits.connect_seconds):
                connection.send(method, message, b"")
                head = await connection.head()
                if head.status == 101:
                    raw = connection.take_over()
                    return head.headers, raw
                refusal = ClientResponse(head.status, head.headers, await self._collect(connection))
        except BrokenConnectionError as error:
            raise self._broken(method, target, error) from error
        except TimeoutError as error:
            raise TransportError(f"{method} {self._origin}{target}: no answer to the upgrade", sent=True) from error
        finally:
            if raw is None:
                connection.abort()
        raise UpgradeRefusedError(refusal)

    async def close(self) -> None:
        """Close every connection, those of open streams and upgrades too."""
        await self._pool.close()
        if self._h2 is not None:
            await self._h2.close()

    async def _exchange(
        self, method: str, target: str, headers: Pairs, body: bytes
    ) -> _H1Reply | h2_requests.H2ClientReply:
        if self._h2 is not None:
            try:
                return await self._h2.exchange(method, self._origin, target, [*self._headers, *headers], body)
            except h2_pool.Http1NegotiatedError:
                h2, self._h2 = self._h2, None
                if h2 is not None:
                    await h2.close()
        connection, head = await self._exchange_h1(method, target, headers, body)
        return _H1Reply(self._pool, connection, head)

    async def _exchange_h1(
        self, method: str, target: str, headers: Pairs, body: bytes
    ) -> tuple[ClientConnection, ResponseHead]:
        message = self._head(method, target, headers, body)
        connection, was_used = await self._pool.take(fresh=False)
        try:
            return connection, await self._send(connection, method, message, body)
        except BrokenConnectionError as error:
            if not was_used or connection.has_received or method not in _SAFE:
                raise self._broken(method, target, error) from error
        connection, _ = await self._pool.take(fresh=True)
        try:
            return connection, await self._send(connection, method, message, body)
        except BrokenConnectionError as error:
            raise self._broken(method, target, error) from error

    async def _send(self, connection: ClientConnection, method: str, message: bytes, body: bytes) -> ResponseHead:
        try:
            connection.send(method, message, body)
            return await connection.head()
        except BaseException:
            if not connection.has_received:
                self._pool.drop_idle()
            self._pool.give_back(connection)
            raise

    async def _collect(self, connection: ClientConnection | _H1Reply | h2_requests.H2ClientReply) -> bytes:
        pieces: list[bytes] = []
        size = 0
        try:
            while piece := await connection.piece():
                pieces.append(piece)
                size += len(piece)
                if size > self._limits.response_bytes:
                    raise TransportError(f"reply is larger than {self._limits.response_bytes} bytes", sent=True)
        except BrokenConnectionError as error:
            raise TransportError(f"{self._origin}: {error}", sent=True) from error
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _broken(self, method: str, target: str, error: Exception) -> TransportError:
        return TransportError(f"{method} {self._origin}{target}: {error}", sent=True)

    def _head(self, method: str, target: str, headers: Pairs, body: bytes) -> bytes:
        given = [(name, value) for name, value in (*self._headers, *headers) if name.lower() not in _OWN_FIELDS]
        fields = [("host", self._host), *given]
        if not any(name.lower() == "user-agent" for name, _ in given):
            fields.append(("user-agent", "sextant"))
        if body or method in _WITH_BODY:
            fields.append(("content-length", str(len(body))))
        target = self._origin.prefix + target
        if self._route.is_absolute:
            return heads.request_head(method, f"{self._origin}{target}", [*fields, *self._route.proxy_fields])
        return heads.request_head(method, target, fields)


class _H1Reply:
    """A response on a pooled HTTP/1.1 connection, which ``close`` returns to the pool."""

    def __init__(self, pool: Pool, connection: ClientConnection, head: ResponseHead) -> None:
        self._pool = pool
        self._connection: ClientConnection | None = connection
        self.status = head.status
        self.headers = head.headers

    async def piece(self) -> bytes:
        return b"" if self._connection is None else await self._connection.piece()

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            self._pool.give_back(connection)


class _Stream:
    """A streamed response body (``messages.ClientStream``). It holds its response until fully read or closed."""

    def __init__(
        self,
        reply: _H1Reply | h2_requests.H2ClientReply,
        read_idle_seconds: float | None,
        clock: Clock,
        on_silence: Callable[[], None],
    ) -> None:
        self._on_silence = on_silence
        self._clock = clock
        self._reply: _H1Reply | h2_requests.H2ClientReply | None = reply
        self.status = reply.status
        self.headers = reply.headers
        self._read_idle = read_idle_seconds

    async def read(self) -> bytes:
        reply = self._reply
        if reply is None:
            return b""
        try:
            piece = await (self._next_piece(reply) if self._read_idle is None else self._next_piece_in_time(reply))
        except BrokenConnectionError as error:
            await self.close()
            raise TransportError(str(error), sent=True) from error
        if not piece:
            await self.close()
        return piece

    async def _next_piece_in_time(self, reply: _H1Reply | h2_requests.H2ClientReply) -> bytes:
        try:
            async with timeout(self._clock, self._read_idle) as deadline:
                return await self._next_piece(reply)
        except TimeoutError as error:
            if not deadline.expired():
                raise
            await self.close()
            raise TransportError(f"nothing arrived for {self._read_idle} s", sent=True) from error

    async def _next_piece(self, reply: _H1Reply | h2_requests.H2ClientReply) -> bytes:
        began = self._clock.monotonic()
        try:
            return await reply.piece()
        except BrokenConnectionError, asyncio.CancelledError:
            if self._clock.monotonic() - began >= _SUSPECT_SILENCE_SECONDS:
                self._on_silence()
            raise

    async def close(self) -> None:
        reply, self._reply = self._reply, None
        if reply is not None:
            reply.close()
