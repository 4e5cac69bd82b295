"""The scraper: fetches one target's metrics with a prepared request over a persistent connection."""

from dataclasses import dataclass
from functools import cached_property
from typing import Final

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.promlib.httpclient.client import Reply, WebClient, exchange, request_head, status_text
from sextant._shared.promlib.httpclient.compression import unpacked
from sextant._shared.promlib.httpclient.credentials import Pairs
from sextant._shared.promlib.httpclient.dialer import Route
from sextant._shared.promlib.httpclient.errors import BodyTooLargeError, RequestError
from sextant._shared.promlib.scrape.targets import Target
from sextant._shared.wire.http.client_connection import BrokenConnectionError, ClientConnection
from sextant._shared.wire.http.pool import Origin

LARGEST_BODY: Final = 128 * 1024 * 1024
"""Maximum decompressed body size when ``body_size_limit`` is not set."""
_COMPRESSIONS: Final = frozenset({"gzip", "zstd"})
"""Any other ``Content-Encoding`` is ignored. Of these, only gzip is asked for and supported."""
_REDIRECTS: Final = frozenset({301, 302, 303, 307, 308})


@dataclass(frozen=True, slots=True)
class ScrapeResponse:
    """The unparsed response to a scrape."""

    body: bytes
    content_type: str


class Scraper:
    """Fetches one target's metrics. Credentials are checked for every request, as their files may have changed."""

    def __init__(self, client: WebClient, target: Target, accept: str, *, compresses: bool, largest_body: int) -> None:
        self._client = client
        self._target = target
        self._largest = largest_body or LARGEST_BODY
        self._fields: Pairs = [
            ("user-agent", client.user_agent),
            ("accept", accept),
            ("accept-encoding", "gzip" if compresses else "identity"),
            ("x-prometheus-scrape-timeout-seconds", f"{float(target.timeout):g}"),
        ]
        self._own: Pairs | None = None
        self._head = b""
        self._connection: ClientConnection | None = None

    @cached_property
    def _way(self) -> Route:
        """The connection route to the target: direct or through a proxy.

        Resolved on first use, so that a bad address fails only its target and not the job.
        """
        url = f"unix://{self._target.unix_socket}" if self._target.unix_socket else self._target.url
        try:
            return self._client.route(Origin.parse(url.partition("?")[0]), self._target.egress)
        except ValueError as error:
            raise RequestError(f"parse {quoted_url(self._target)}: invalid port or host: {error}") from error

    async def fetch(self) -> ScrapeResponse:
        """Fetch the target's metrics.

        Raises:
            RequestError: the request failed or timed out.

        """
        try:
            async with timeout(self._client.clock, self._target.timeout):
                reply = await self._ask()
                if reply.status != 200:
                    raise RequestError(f"server returned HTTP status {status_text(reply.status)}")
                encoding = reply.headers.get("content-encoding").strip().lower()
                if encoding not in _COMPRESSIONS:
                    encoding = ""  # some exporters put their character set there
                body = await unpacked(reply.body, encoding, self._largest, self._client.clock)
        except TimeoutError as error:
            raise RequestError(f"Get {quoted_url(self._target)}: context deadline exceeded") from error
        except BodyTooLargeError as error:
            raise BodyTooLargeError("body size limit exceeded") from error
        except BrokenConnectionError as error:
            raise RequestError(f"Get {quoted_url(self._target)}: {one_sentence(error)}") from error
        return ScrapeResponse(body, reply.headers.get("content-type"))

    def close(self) -> None:
        """Close the connection to the target."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.abort()

    async def _ask(self) -> Reply:
        own = await self._client.headers()
        if own != self._own:
            self._head = request_head("GET", self._target.url, self._way, [*self._fields, *own], 0)
            self._own = own
        connection = self._connection
        reply: Reply | None = None
        if connection is not None and connection.is_reusable:
            try:
                reply = await self._exchange(connection)
            except BrokenConnectionError:
                if connection.has_received:
                    raise
        if reply is None:  # there was no connection, or the target had closed it meanwhile
            reply = await self._exchange(await self._client.connect(self._way))
        if reply.status in _REDIRECTS and self._client.settings.follow_redirects:
            return await self._client.request(
                "GET",
                self._target.url,
                headers=self._fields[1:],
                timeout_seconds=self._target.timeout,
                largest_reply=self._largest,
                egress=self._target.egress,
                first_reply=reply,
            )
        return reply

    async def _exchange(self, connection: ClientConnection) -> Reply:
        self._connection = connection
        is_done = False
        try:
            reply = await exchange(connection, "GET", self._head, b"", self._largest)
            is_done = connection.is_reusable
        finally:
            if not is_done:
                self.close()
        return reply


def quoted_url(target: Target) -> str:
    return f'"{target.url}"'
