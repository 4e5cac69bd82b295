"""Fetches the URLs of ``ADD`` for buildah, which would follow a redirect or a base image's trigger to any address.

A download reaches loopback only at the ports that the Dockerfile spells out, which is what a user approves. It has
BuildKit's User-Agent, by which Sextant's own ports tell it from a request of their owner.
"""

import base64
import posixpath
import secrets
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote, urljoin, urlsplit

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.building.steps import Progress
from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.images.remote.http import RegistryHttp, RegistryReply
from sextant._shared.wire.egress import EgressDeniedError, EgressPolicy, entry_for
from sextant._shared.wire.http.messages import Reply, Request, Response, TransportError
from sextant._shared.wire.http.refusal import BUILDER_AGENT

if TYPE_CHECKING:
    from sextant._shared.wire.http import server as http_server
else:  # a build with BuildKit needs no server
    http_server = DeferredModule("sextant._shared.wire.http.server")

_MAX_REQUESTS = 10
"""As in Go's client."""
_REDIRECTS = (301, 302, 303, 307, 308)
_SILENCE_SECONDS = 600.0
_PASSED_HEADERS = ("last-modified", "content-encoding")
_URL_CHARACTERS = "%/:?@!$&'()*+,;=[]"


class DownloadRelay:
    """A server on loopback with a secret path for each URL. ``progress`` is told why a download has failed."""

    def __init__(self, spelled_urls: Iterable[str], clock: Clock, progress: Progress) -> None:
        self._clock = clock
        self._progress = progress
        egress = EgressPolicy().trusting(*map(entry_for, spelled_urls))
        self._http = RegistryHttp(RegistryHost("localhost"), clock, silence=_SILENCE_SECONDS, egress=egress)
        self._origin = ""
        self._urls: dict[str, str] = {}

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        listener = http_server.TCPListener(serves_every_user=True)
        server = http_server.HttpServer(self._answer, [listener], clock=self._clock)
        try:
            async with running({"downloads": server}, clock=self._clock):
                self._origin = f"http://127.0.0.1:{server.addresses[0][1]}"
                yield
        finally:
            await self._http.close()

    def relayed(self, url: str) -> str:
        """Return the URL at which buildah gets the content of ``url``, under the same file name."""
        key = secrets.token_hex(16)
        self._urls[key] = url
        name = posixpath.basename(urlsplit(url).path.rstrip("/"))
        return f"{self._origin}/{key}/{quote(unquote(name)) or 'download'}"

    async def _answer(self, request: Request) -> Reply:
        if (url := self._urls.get(request.path[1:].partition("/")[0])) is None:
            return Response(404)
        try:
            reply = await self._fetch(url)
        except (TransportError, ValueError) as error:
            self._progress(f"the download has failed: {error}")
            return Response(502)
        headers = [(name, reply.headers.get(name)) for name in _PASSED_HEADERS if name in reply.headers]
        return Response(reply.status, headers, _body_of(reply))

    async def _fetch(self, url: str) -> RegistryReply:
        for _ in range(_MAX_REQUESTS):
            reply = await self._send(url)
            if reply.status not in _REDIRECTS:
                return reply
            await reply.close()
            url = urljoin(url, reply.headers.get("location"))
        raise ValueError(f"stopped after {_MAX_REQUESTS} redirects")

    async def _send(self, url: str) -> RegistryReply:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https"):
            raise ValueError(f"unsupported protocol scheme {parts.scheme!r}")
        headers = [("user-agent", f"{BUILDER_AGENT}sextant")]
        login, _, host = parts.netloc.rpartition("@")
        if login:
            credentials = f"{unquote(parts.username or '')}:{unquote(parts.password or '')}"
            headers.append(("authorization", f"Basic {base64.b64encode(credentials.encode()).decode()}"))
        bare = parts._replace(netloc=host, path=parts.path or "/", fragment="").geturl()
        try:
            return await self._http.send("GET", quote(bare, safe=_URL_CHARACTERS), headers)
        except TransportError as error:
            if _is_denial(error):
                remedy = "spell its URL out in the Dockerfile"
                raise ValueError(f"a redirect or a base image cannot lead ADD to {host}: {remedy}") from error
            raise


def _is_denial(error: BaseException | None) -> bool:
    return error is not None and (isinstance(error, EgressDeniedError) or _is_denial(error.__cause__))


async def _body_of(reply: RegistryReply) -> AsyncIterator[bytes]:
    try:
        while piece := await reply.read():
            yield piece
    finally:
        await reply.close()
