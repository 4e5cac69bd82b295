"""The way to a server: straight, through a forward proxy, or through a proxy's CONNECT tunnel."""

import asyncio
import ssl
from base64 import b64encode
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Self, cast
from urllib.parse import unquote, urlsplit

from sextant.wire.http import heads
from sextant.wire.http.client_connection import ClientConnection
from sextant.wire.http.pool import Origin, dial
from sextant.wire.limits import ClientLimits
from sextant.wire.tls import ClientTLS

_LARGEST_PROXY_REPLY: Final = 16 * 1024


@dataclass(frozen=True, slots=True)
class Route:
    """How an origin is reached: ``proxy`` is None for a straight way."""

    origin: Origin
    proxy: Origin | None = None
    proxy_fields: tuple[tuple[str, str], ...] = ()
    """What the proxy itself is told: credentials, and the headers that are set for it."""

    @property
    def is_absolute(self) -> bool:
        """Whether requests name the server too, as the proxy passes them on by itself."""
        return self.proxy is not None and not self.origin.is_tls

    @classmethod
    def through(cls, url: str, origin: Origin, fields: Sequence[tuple[str, str]] = ()) -> Self:
        """The route through the proxy at ``url``; ValueError if that is no HTTP proxy."""
        parts = urlsplit(url if "://" in url else f"http://{url}")
        if parts.scheme not in {"http", "https"}:
            raise ValueError(f"proxy scheme {parts.scheme!r} is not spoken (valid values: http, https)")
        if parts.username is not None:
            credentials = f"{unquote(parts.username)}:{unquote(parts.password or '')}".encode()
            fields = [*fields, ("proxy-authorization", f"Basic {b64encode(credentials).decode()}")]
        return cls(origin, Origin.parse(f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"), tuple(fields))

    def request_head(self, method: str, url: str, headers: Sequence[tuple[str, str]], length: int) -> bytes:
        """The head of a request to ``url``; ValueError if a header has characters that it must not have."""
        parts = urlsplit(url)
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        if self.is_absolute:
            target = f"{self.origin}{target}"
            headers = [*headers, *self.proxy_fields]
        fields = [("host", self.origin.authority), *headers]
        if length or method not in {"GET", "HEAD"}:
            fields.append(("content-length", str(length)))
        return heads.request_head(method, target, fields)

    async def connect(
        self, tls: Callable[[], ssl.SSLContext], server_name: str, limits: ClientLimits
    ) -> ClientConnection:
        """A connection on which requests to the origin can be sent; ``tls`` is called only if the origin needs it."""

        def make() -> ClientConnection:
            return ClientConnection(limits, lambda _: None)

        if self.proxy is None:
            own = ClientTLS(server_name=server_name or None)
            return await dial(self.origin, tls() if self.origin.is_tls else None, own, make)
        proxy_context = ClientTLS().context() if self.proxy.is_tls else None
        if self.is_absolute:
            return await dial(self.proxy, proxy_context, None, make)
        tunnel = await dial(self.proxy, proxy_context, None, _Tunnel)
        await tunnel.open(self)
        return await tunnel.encrypt(make(), tls(), server_name or self.origin.host)


class _Tunnel(asyncio.Protocol):
    """Asks a proxy to pass everything on, and then gives the connection away."""

    def __init__(self) -> None:
        self._reply = b""
        self._answered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)  # uvloop's is not registered as one

    def data_received(self, data: bytes) -> None:
        self._reply += data
        is_whole = b"\r\n\r\n" in self._reply or len(self._reply) > _LARGEST_PROXY_REPLY
        if is_whole and not self._answered.done():
            self._answered.set_result(None)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._answered.done():
            self._answered.set_exception(exc or ConnectionResetError("the proxy closed the connection"))

    async def open(self, way: Route) -> None:
        host = f"[{way.origin.host}]" if ":" in way.origin.host else way.origin.host
        authority = f"{host}:{way.origin.port}"
        fields = "".join(f"{name}: {value}\r\n" for name, value in (("host", authority), *way.proxy_fields))
        self._transport.write(f"CONNECT {authority} HTTP/1.1\r\n{fields}\r\n".encode("latin-1"))
        status = b""
        try:
            await self._answered
            status = self._reply.partition(b"\r\n")[0]
        finally:
            if status.split(b" ")[1:2] != [b"200"]:
                self._transport.abort()
        if self._transport.is_closing():
            raise ConnectionRefusedError(f"the proxy answered {status[:80]!r}")

    async def encrypt(self, connection: ClientConnection, context: ssl.SSLContext, name: str) -> ClientConnection:
        loop = asyncio.get_running_loop()
        self._transport.set_protocol(connection)
        transport = await loop.start_tls(self._transport, connection, context, server_hostname=name)
        assert transport is not None
        connection.connection_made(transport)
        return connection
