"""An HTTP client that posts to one URL with the configured client settings."""

from collections.abc import Sequence
from email.message import Message
from http.cookiejar import CookieJar
from io import BytesIO
from typing import Any, Final
from urllib.parse import unquote_to_bytes, urljoin, urlsplit
from urllib.request import Request
from urllib.response import addinfourl

from sextant._shared.foundation.component import Host
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import ClientResponse, ClientStream, TransportError
from sextant._shared.wire.limits import ClientLimits
from sextant._systems.collector.component import Settings
from sextant._systems.collector.errors import RefusedError
from sextant._systems.collector.net.certificates import renewed_tls
from sextant._systems.collector.net.client_auth import ClientAuth, overlaid
from sextant._systems.collector.net.config import HTTPClientConfig
from sextant._systems.collector.pdata.payload import NOBODY, Client

type Pairs = Sequence[tuple[str, str]]
_REPLY_BYTES: Final = 1 << 20
_MOST_REDIRECTS: Final = 10


class PostClient:
    """Posts to one URL. Configured headers override a request's, and the authenticator's override both.

    ``url`` contains no password.
    """

    def __init__(self, url: str, config: HTTPClientConfig, settings: Settings, host: Host) -> None:
        parts = urlsplit(url)
        user, _, place = parts.netloc.rpartition("@")
        self.url = parts._replace(netloc=place, path=parts.path or "/", fragment="").geturl()
        self._origin = f"{parts.scheme}://{place}"
        self._headers = {"user-agent": "sextant-otelcol"}
        if user:
            name, password = unquote_to_bytes(parts.username or ""), unquote_to_bytes(parts.password or "")
            self._headers["authorization"] = basic_header(name, password)
        if config.keepalive is None or config.disable_keep_alives:
            self._headers["connection"] = "close"
        self._headers |= {name.lower(): str(value) for name, value in config.headers.items()}
        self._cookies = None if config.cookies is None else CookieJar()
        self._auth = ClientAuth(config.auth, settings)
        idle = (config.keepalive.idle_conn_timeout if config.keepalive else 0) or config.idle_conn_timeout or 90.0
        connections = config.max_conns_per_host or ClientLimits().connections
        self._client = HttpClient(
            self._origin,
            renewed_tls(config.tls, host) if parts.scheme == "https" else None,
            limits=ClientLimits(response_bytes=_REPLY_BYTES, idle_seconds=idle, connections=connections),
            clock=host.clock,
            http2="auto" if config.force_attempt_http2 and not self._headers.keys() & {"host", "connection"} else False,
            host=self._headers.get("host", ""),
            proxy=config.proxy(self._origin),
        )

    async def close(self) -> None:
        await self._client.close()

    async def post(self, headers: Pairs, body: bytes, client: Client = NOBODY) -> ClientResponse:
        """Send a POST request with data from ``client``, and return the response.

        Redirects that preserve the body are followed, but only on the same server.

        Raises:
            RefusedError: no response was received.

        """
        headers = await self._auth.apply(overlaid(headers, list(self._headers.items())), client)
        url = self.url
        for _ in range(_MOST_REDIRECTS):
            reply = await self._once(url, headers, body)
            if reply.status not in (307, 308) or "location" not in reply.headers:
                return reply
            url = urljoin(url, reply.headers.get("location"))
            if not url.startswith(f"{self._origin}/"):
                return reply
        raise RefusedError(f"failed to make an HTTP request: stopped after {_MOST_REDIRECTS} redirects")

    async def stream(self, method: str, url: str, headers: Pairs, body: bytes) -> ClientStream:
        """Send any request to a ``url`` on the same server. Redirects are not followed and cookies are not kept.

        Raises:
            TransportError: no response was received.

        """
        headers = await self._auth.apply(overlaid(headers, list(self._headers.items())), NOBODY)
        parts = urlsplit(url)
        target = f"{parts.path or '/'}?{parts.query}".removesuffix("?")
        return await self._client.stream(method, target, headers=headers, body=body)

    async def _once(self, url: str, headers: Pairs, body: bytes) -> ClientResponse:
        if self._cookies is not None:
            headers = [*headers, *_cookies_for(self._cookies, url)]
        try:
            reply = await self._client.request("POST", url.removeprefix(self._origin), headers=headers, body=body)
        except TransportError as error:
            raise RefusedError(f"failed to make an HTTP request: {error}") from error
        if self._cookies is not None:
            _keep_cookies(self._cookies, url, reply)
        return reply


def _cookies_for(jar: CookieJar, url: str) -> Pairs:
    request = Request(url)  # noqa: S310 - never opened
    jar.add_cookie_header(request)
    return [("cookie", value) for _, value in request.header_items()]


def _keep_cookies(jar: CookieJar, url: str, reply: ClientResponse) -> None:
    fields = Message()
    for name, value in reply.headers:
        fields[name] = value
    response: Any = addinfourl(BytesIO(), fields, url)
    with response:
        jar.extract_cookies(response, Request(url))  # noqa: S310 - never opened
