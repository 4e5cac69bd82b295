"""The HTTP client for registries, token servers and blob storage, with proxy support and keep-alive."""

import asyncio
import os
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import BinaryIO

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.images.errors import ImageError, UnavailableError
from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.wire import machine_loopback
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.client_connection import BrokenConnectionError, ClientConnection
from sextant._shared.wire.http.messages import Headers, TransportError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import Route, is_loopback, proxy_for
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.trust import client_context

IDLE_SECONDS = 60.0
MAX_IDLE = 8
_PIECE_BYTES = 256 << 10

type Pairs = Sequence[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class FileBody:
    """A request body that is streamed from the first ``size`` bytes of a seekable file."""

    file: BinaryIO
    size: int

    def __len__(self) -> int:
        return self.size


def with_route_hint(problem: BaseException, registry: str) -> BaseException:
    """If a node could not connect for a pull, return the error with the settings that count; else ``problem``."""
    cause = problem.__cause__
    if not (isinstance(cause, TransportError) and isinstance(cause.__cause__, OSError)) or is_loopback(registry):
        return problem
    has_proxy = os.environ.get("HTTPS_PROXY") or os.environ.get("https_proxy")
    return UnavailableError(
        f"{problem} (the node's own HTTPS_PROXY, NO_PROXY and SSL_CERT_FILE count, and it has "
        f"{'a' if has_proxy else 'no'} proxy: to change them, run 'sextant down', then 'sextant up' with them set; "
        "'sextant doctor' finds the mirrors and proxies that Docker has)"
    )


class RegistryTLS:
    """TLS settings for one host: the system's CAs plus what ``hosts.toml`` adds."""

    def __init__(self, host: RegistryHost) -> None:
        self._host = host
        self._made: ssl.SSLContext | None = None

    def context(self) -> ssl.SSLContext:
        if self._made is None and self._host.tls is not None:
            self._made = self._host.tls.context()
        if self._made is None:
            context = client_context(verify=not self._host.skip_verify)
            for file in self._host.ca_files:
                context.load_verify_locations(file)
            for certificate, key in self._host.client_pairs:
                context.load_cert_chain(certificate, key)
            self._made = context
        return self._made


class RegistryReply:
    """A streaming response. ``close`` must be called; the connection is reused if the body was fully read."""

    def __init__(self, owner: RegistryHttp, origin: Origin, connection: ClientConnection, silence: float) -> None:
        self.status = 0
        self.headers = Headers()
        self._owner = owner
        self._origin = origin
        self._connection: ClientConnection | None = connection
        self._silence = silence

    async def read(self) -> bytes:
        """Return the next chunk, empty at the end.

        Raises:
            TransportError: the connection broke or the read timed out.

        """
        if self._connection is None:
            return b""
        try:
            async with timeout(self._owner.clock, self._silence):
                return await self._connection.piece()
        except BrokenConnectionError as problem:
            raise TransportError(f"{self._origin}: {problem}", sent=True) from problem
        except TimeoutError as problem:
            raise TransportError(f"{self._origin}: nothing for {self._silence:g} s", sent=True) from problem

    async def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            self._owner.give_back(self._origin, connection)


class RegistryHttp:
    """An HTTP client for one registry host and its redirect targets. ``silence`` is the read timeout."""

    def __init__(self, host: RegistryHost, clock: Clock, *, silence: float, egress: EgressPolicy | None = None) -> None:
        self._egress = egress
        self._is_direct = host.is_direct
        self._host = Origin.parse(host.origin)
        self.clock = clock
        self._silence = silence
        self._limits = ClientLimits(connect_seconds=host.dial_seconds)
        # A company's token server and storage have certificates of the same authority as its registry.
        self._own, self._others = RegistryTLS(host), RegistryTLS(RegistryHost(host.host, ca_files=host.ca_files))
        self._server_name = (host.tls.server_name or "") if host.tls else ""
        self._idle: dict[Origin, list[ClientConnection]] = {}

    async def close(self) -> None:
        for connections in self._idle.values():
            for connection in connections:
                connection.abort()
        self._idle.clear()

    async def send(self, method: str, url: str, headers: Pairs, body: bytes | FileBody = b"") -> RegistryReply:
        """Send one HTTP request and return the streaming response once its headers arrive.

        Raises:
            TransportError: no response arrived.

        """
        address = url.partition("?")[0]  # the query of a storage URL is its signature, which errors must not show
        try:
            origin = Origin.parse(address)
            way = self._route(Origin(origin.host, origin.port, "", "", origin.is_tls))
            head = way.request_head(method, url, headers, len(body))
            connection, was_kept = await self._take(way)
            try:
                return await self._exchange(way.origin, connection, method, head, body)
            except BrokenConnectionError:
                if not was_kept or connection.has_received:
                    raise
            return await self._exchange(way.origin, await self._connect(way), method, head, body)
        except TimeoutError as problem:
            raise TransportError(f"{method} {address}: no answer within {self._silence:g} s", sent=True) from problem
        except (BrokenConnectionError, OSError, ValueError) as problem:
            raise TransportError(f"{method} {address}: {problem}", sent=True) from problem

    def _route(self, origin: Origin) -> Route:
        url = "" if self._is_direct else proxy_for(origin, os.environ)
        return replace(Route.through(url, origin) if url else Route(origin), egress=self._egress)

    async def _exchange(
        self, origin: Origin, connection: ClientConnection, method: str, head: bytes, body: bytes | FileBody
    ) -> RegistryReply:
        reply = RegistryReply(self, origin, connection, self._silence)
        try:
            connection.send(method, head, b"" if isinstance(body, FileBody) else body)
            if isinstance(body, FileBody):
                await self._stream(connection, body)
            async with timeout(self.clock, self._silence):
                answer = await connection.head()
        except BaseException:
            connection.abort()
            raise
        reply.status, reply.headers = answer.status, answer.headers
        return reply

    async def _stream(self, connection: ClientConnection, body: FileBody) -> None:
        """Send a file piece by piece. The timeout applies to each piece, and an early answer ends the upload."""
        body.file.seek(0)
        left = body.size
        while left:
            piece = await asyncio.to_thread(body.file.read, min(left, _PIECE_BYTES))
            if not piece:
                raise ImageError(f"the file to upload has only {body.size - left} of {body.size} bytes")
            left -= len(piece)
            async with timeout(self.clock, self._silence):
                if not await connection.send_more(piece):
                    return

    async def _take(self, way: Route) -> tuple[ClientConnection, bool]:
        idle = self._idle.get(way.origin, [])
        while idle:
            connection = idle.pop()
            if connection.is_reusable and connection.idle_since + IDLE_SECONDS > self.clock.monotonic():
                return connection, True
            connection.abort()
        return await self._connect(way), False

    async def _connect(self, way: Route) -> ClientConnection:
        """Connect. A rootless node looks for a registry on loopback among its own ports, and then on the machine."""
        try:
            return await self._dial(way)
        except ConnectionRefusedError:
            if way.proxy or not (is_loopback(way.origin.host) and machine_loopback.is_separate()):
                raise
        with machine_loopback.chosen():
            return await self._dial(way)

    async def _dial(self, way: Route) -> ClientConnection:
        is_own = (way.origin.host, way.origin.port) == (self._host.host, self._host.port)
        tls, server_name = (self._own, self._server_name) if is_own else (self._others, "")
        seconds = self._limits.connect_seconds
        try:
            async with timeout(self.clock, seconds):
                return await way.connect(tls.context, server_name, self._limits)
        except TimeoutError as problem:
            raise ConnectionError(f"no connection to {way.proxy or way.origin} within {seconds:g} s") from problem

    def give_back(self, origin: Origin, connection: ClientConnection) -> None:
        """Return a connection to the pool if its response was fully read; otherwise close it."""
        idle = self._idle.setdefault(origin, [])
        if connection.is_reusable and len(idle) < MAX_IDLE:
            connection.idle_since = self.clock.monotonic()
            idle.append(connection)
        else:
            connection.abort()
