"""An HTTP client for one ``http_config``, with connection reuse, redirects and a response size limit."""

import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import unquote, urljoin, urlsplit

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.promlib.config.http_client import HttpClient
from sextant._shared.promlib.httpclient.credentials import Credentials, Pairs
from sextant._shared.promlib.httpclient.dialer import Route, TlsSource, connect, route
from sextant._shared.promlib.httpclient.errors import BodyTooLargeError, RequestError, StatusError
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http import heads
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.client_connection import BrokenConnectionError, ClientConnection
from sextant._shared.wire.http.messages import Headers
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.retry_after import retry_after_seconds
from sextant._shared.wire.limits import ClientLimits

MAX_REDIRECTS: Final = 10
MAX_IDLE: Final = 64
IDLE_SECONDS: Final = 300.0
LARGEST_REPLY: Final = 64 * 1024 * 1024
_REDIRECTS: Final = frozenset({301, 302, 303, 307, 308})
_SHOWN_BYTES: Final = 256
type Signer = Callable[[str, str, Sequence[tuple[str, str]], bytes], Awaitable[Pairs]]
"""Given a request's method, URL, headers and body, returns its headers together with those of a signature."""


@dataclass(frozen=True, slots=True)
class Reply:
    """A fully read HTTP response."""

    status: int
    headers: Headers
    body: bytes

    def check(self, url: str, now: float | None = None) -> Reply:
        """Return the response if its status is 2xx. ``now`` is needed to read a ``Retry-After`` date.

        Raises:
            StatusError: it has another status.

        """
        if 200 <= self.status < 300:
            return self
        text = self.body[:_SHOWN_BYTES].decode("utf-8", "replace").strip().partition("\n")[0]
        seconds = retry_after_seconds(self.headers.get("retry-after"), math.inf if now is None else now)
        raise StatusError(
            f"{url}: server returned HTTP status {status_text(self.status)}: {text}", self.status, seconds
        )


def status_text(status: int) -> str:
    """Return a status code with its reason phrase, as Go formats it."""
    return heads.status_line(status)[9:].decode().strip()


class WebClient:
    """An HTTP client configured by ``http_config``. Connections are reused, and carry one request at a time."""

    def __init__(self, settings: HttpClient, clock: Clock, user_agent: str, limits: ClientLimits | None = None) -> None:
        self.settings = settings
        self.clock = clock
        self.user_agent = user_agent
        self._limits = limits or ClientLimits()
        self._tls = TlsSource(settings.tls_config)
        self._credentials = Credentials(settings, clock, self._post_for_token)
        self._idle: dict[tuple[Origin, EgressPolicy | None], list[ClientConnection]] = {}
        """Idle connections by origin and egress policy. A request never reuses a connection that its policy forbids."""
        self._for_tokens: WebClient | None = None

    async def request(
        self,
        method: str,
        url: str,
        *,
        headers: Sequence[tuple[str, str]] = (),
        body: bytes = b"",
        timeout_seconds: float,
        largest_reply: int = LARGEST_REPLY,
        egress: EgressPolicy | None = None,
        first_reply: Reply | None = None,
        sign: Signer | None = None,
    ) -> Reply:
        """Send an HTTP request and return the response, whatever its status.

        ``largest_reply`` limits the response body, in bytes. ``egress``, if given, restricts the addresses that may be
        contacted. ``first_reply`` is the response of ``url``, if the caller has it: only its redirects are followed.
        ``sign`` signs the request and each redirect, until one leaves the server.

        Raises:
            RequestError: no complete response arrived in time.

        """
        try:
            async with timeout(self.clock, timeout_seconds):
                return await self._follow(method, url, headers, body, largest_reply, egress, first_reply, sign)
        except TimeoutError as error:
            raise RequestError(f"{method} {shown_url(url)}: context deadline exceeded") from error

    async def close(self) -> None:
        """Close all idle connections."""
        for connections in self._idle.values():
            for connection in connections:
                connection.abort()
        self._idle.clear()
        if self._for_tokens is not None:
            await self._for_tokens.close()

    def route(self, origin: Origin, egress: EgressPolicy | None = None) -> Route:
        return replace(route(origin, self.settings.proxy), egress=egress)

    async def connect(self, way: Route) -> ClientConnection:
        return await connect(way, self._tls, self.settings.tls_config.server_name, self._limits)

    async def headers(self) -> Pairs:
        """Return the configured headers that are added to each request."""
        return await self._credentials.headers()

    async def _follow(
        self,
        method: str,
        url: str,
        headers: Sequence[tuple[str, str]],
        body: bytes,
        largest_reply: int,
        egress: EgressPolicy | None,
        first_reply: Reply | None,
        sign: Signer | None,
    ) -> Reply:
        first = urlsplit(url).netloc
        own = await self.headers()
        if (user := urlsplit(url).username) is not None and all(name.lower() != "authorization" for name, _ in own):
            own = [*own, ("authorization", basic_header(unquote(user), unquote(urlsplit(url).password or "")))]
        for _ in range(MAX_REDIRECTS + 1):
            signed = headers if sign is None else await sign(method, url, headers, body)
            reply = first_reply or await self._exchange(method, url, [*signed, *own], body, largest_reply, egress)
            first_reply = None
            place = reply.headers.get("location")
            if reply.status not in _REDIRECTS or not place or not self.settings.follow_redirects:
                return reply
            url = urljoin(url, place)
            if urlsplit(url).netloc != first:
                own, sign = [], None  # credentials are for the server that was meant
            if reply.status < 307 and method != "HEAD":
                method, body = "GET", b""
        raise RequestError(f"{method} {shown_url(url)}: stopped after {MAX_REDIRECTS} redirects")

    async def _exchange(
        self, method: str, url: str, headers: Pairs, body: bytes, largest_reply: int, egress: EgressPolicy | None
    ) -> Reply:
        parts = urlsplit(url)
        try:
            origin = Origin.parse(f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}")
        except ValueError as error:
            raise RequestError(str(error)) from error
        way = self.route(origin, egress)
        head = request_head(method, url, way, [("user-agent", self.user_agent), *headers], len(body))
        connection, was_kept = await self._take(way)
        try:
            try:
                return await exchange(connection, method, head, body, largest_reply)
            except BrokenConnectionError:
                if not was_kept or connection.has_received:
                    raise
                # the server had closed it meanwhile: it has not seen the request
                connection = await self.connect(way)
                return await exchange(connection, method, head, body, largest_reply)
        except BrokenConnectionError as error:
            raise RequestError(f"{method} {shown_url(url)}: {error}") from error
        finally:
            self._give_back(way, connection)

    async def _take(self, way: Route) -> tuple[ClientConnection, bool]:
        idle = self._idle.get((way.origin, way.egress), [])
        while idle:
            connection = idle.pop()
            if connection.is_reusable and connection.idle_since + IDLE_SECONDS > self.clock.monotonic():
                return connection, True
            connection.abort()
        return await self.connect(way), False

    def _give_back(self, way: Route, connection: ClientConnection) -> None:
        idle = self._idle.setdefault((way.origin, way.egress), [])
        if connection.is_reusable and len(idle) < MAX_IDLE:
            connection.idle_since = self.clock.monotonic()
            idle.append(connection)
        else:
            connection.abort()

    async def _post_for_token(self, url: str, headers: Pairs, body: bytes) -> bytes:
        oauth = self.settings.oauth2
        assert oauth is not None
        if self._for_tokens is None:
            settings = HttpClient(tls_config=oauth.tls_config, proxy=oauth.proxy)
            self._for_tokens = WebClient(settings, self.clock, self.user_agent)
        reply = await self._for_tokens.request(
            "POST", url, headers=headers, body=body, timeout_seconds=30.0, egress=oauth.egress
        )
        return reply.check(url).body


def shown_url(url: str) -> str:
    """Return a URL without its credentials, for use in messages."""
    parts = urlsplit(url)
    return parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()


def request_head(method: str, url: str, way: Route, headers: Sequence[tuple[str, str]], length: int) -> bytes:
    """Serialize the request line and headers for ``url``.

    ``way`` is the direct or proxied route to the server, and ``length`` is the size of the body.

    Raises:
        RequestError: a header contains invalid characters.

    """
    try:
        return way.request_head(method, url, headers, length)
    except ValueError as error:
        raise RequestError(str(error)) from error


async def exchange(connection: ClientConnection, method: str, head: bytes, body: bytes, largest_reply: int) -> Reply:
    """Send an HTTP request and read the whole response. ``head`` is the serialized request line and headers.

    Raises:
        BrokenConnectionError: the connection closed first.
        BodyTooLargeError: the body exceeds ``largest_reply`` bytes; the connection cannot be reused.

    """
    connection.send(method, head, body)
    answer = await connection.head()
    pieces: list[bytes] = []
    size = 0
    while piece := await connection.piece():
        pieces.append(piece)
        size += len(piece)
        if size > largest_reply:
            connection.abort()
            raise BodyTooLargeError(f"reply is larger than {largest_reply} bytes")
    return Reply(answer.status, answer.headers, pieces[0] if len(pieces) == 1 else b"".join(pieces))
