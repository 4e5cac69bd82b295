"""An upstream of the dependency proxy: a base URL, and the downloads that it leads to."""

import contextlib
from collections.abc import AsyncIterator, Callable
from urllib.parse import unquote, urljoin, urlsplit

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.config import ConfigError
from sextant._shared.images.registry.dependencies.errors import MissingError, ProxyError
from sextant._shared.images.remote.auth import request_headers
from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.images.remote.http import RegistryHttp, RegistryReply
from sextant._shared.wire.egress import EgressPolicy, entry_for
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.pool import Origin

MAX_DOCUMENT_BYTES = 64 << 20
_SILENCE_SECONDS = 60.0
_MAX_REDIRECTS = 5


class Upstream:
    """A server that the administrator has named, with an optional login in its URL.

    Its links and redirects to other servers obey the default egress policy, and never get the login.
    """

    def __init__(self, url: str, clock: Clock) -> None:
        if not url.startswith(("http://", "https://")) or not entry_for(url):
            raise ConfigError(f"the upstream {url.rpartition('@')[2]!r} is not an http:// or https:// URL")
        parts = urlsplit(url)
        login, _, authority = parts.netloc.rpartition("@")
        self._origin = f"{parts.scheme}://{authority}/"
        self.url = self._origin + parts.path.strip("/") + ("/" if parts.path.strip("/") else "")
        user, _, password = map(unquote, login.partition(":"))
        self._login = [("authorization", basic_header(user, password))] if login else []
        egress = EgressPolicy().trusting(entry_for(url))
        self._http = RegistryHttp(RegistryHost(authority), clock, silence=_SILENCE_SECONDS, egress=egress)

    async def close(self) -> None:
        await self._http.close()

    async def read(self, url: str, accept: str = "*/*") -> tuple[bytes, str]:
        """Return a document, and its URL after redirects."""
        async with self._get(url, accept) as (reply, final):
            return b"".join([piece async for piece in _pieces(reply, final, MAX_DOCUMENT_BYTES)]), final

    async def stream(
        self, url: str, max_bytes: int, announce: Callable[[int], None] | None = None
    ) -> AsyncIterator[bytes]:
        """Yield a file's pieces. If the server says how large it is, ``announce`` is first called with that."""
        async with self._get(url, "*/*") as (reply, final):
            if announce and (length := reply.headers.get("content-length")).isdecimal():
                announce(int(length))
            async for piece in _pieces(reply, final, max_bytes):
                yield piece

    @contextlib.asynccontextmanager
    async def _get(self, url: str, accept: str) -> AsyncIterator[tuple[RegistryReply, str]]:
        try:
            for _ in range(_MAX_REDIRECTS + 1):
                if not url.startswith(("https://", self._origin.partition("//")[0])):
                    raise ProxyError(f"{self.url} leads to {url:.200}, which is not HTTPS")
                login = self._login if _server_of(url) == _server_of(self._origin) else []
                reply = await self._http.send("GET", url, request_headers((), [("accept", accept), *login]))
                try:
                    if reply.status == 200:
                        yield reply, url
                        return
                    if reply.status not in (301, 302, 303, 307, 308):
                        text = (await reply.read())[:300] if "text/plain" in reply.headers.get("content-type") else b""
                        error = MissingError if reply.status in (404, 410) else ProxyError
                        raise error(f"{url.partition('?')[0]} answers {reply.status} {text.decode(errors='replace')}")
                    url = urljoin(url, reply.headers.get("location"))
                finally:
                    await reply.close()
        except (TransportError, ValueError) as problem:
            raise ProxyError(f"the upstream cannot be reached, and this is not cached: {problem}") from problem
        raise ProxyError(f"{self.url} redirects more than {_MAX_REDIRECTS} times")


def _server_of(url: str) -> str:
    """Return a URL's scheme, host and port in one spelling: Artifactory's links name the default port."""
    return str(Origin.parse(url.partition("?")[0]))


async def _pieces(reply: RegistryReply, url: str, max_bytes: int) -> AsyncIterator[bytes]:
    size, length = 0, reply.headers.get("content-length")
    announced = int(length) if length.isdecimal() else 0
    while piece := await reply.read():
        if max(size := size + len(piece), announced) > max_bytes:
            raise ProxyError(f"{url.partition('?')[0]} has more than {max_bytes} bytes")
        yield piece
