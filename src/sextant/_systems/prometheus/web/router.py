"""The HTTP router of the metrics server, and the handling common to all responses."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import unquote

from isal import igzip as gzip
from isal import isal_zlib

from sextant._shared.foundation.formats.regex import Regex
from sextant._shared.wire.http.dispatch import closable, plain
from sextant._shared.wire.http.messages import Reply, Request, Response
from sextant._shared.wire.tolerance import clean_path_redirect
from sextant._systems.prometheus.remote.read_handler import STREAM_TYPE
from sextant._systems.prometheus.streaming import body_of
from sextant._systems.prometheus.web.form import Form
from sextant._systems.prometheus.web.large_json import is_large
from sextant._systems.prometheus.web.responses import JSON, Answer, ApiError, ErrorType, encode_answer, refusal, reply

type Endpoint = Callable[[Form], Awaitable[Answer]]
type Handler = Callable[[Request], Awaitable[Reply]]
READ: Final = ("GET", "HEAD")
BOTH: Final = (*READ, "POST")
WRITE: Final = ("POST", "PUT")
API: Final = "/api/v1"
_VALUES: Final = "/values"
_SMALL: Final = 1400
"""Shorter replies fit into one packet and are not compressed."""
_LONG: Final = 64 * 1024
_GZIP: Final = 31
_CORS: Final = (
    ("access-control-allow-headers", "Accept, Authorization, Content-Type, Origin"),
    ("access-control-allow-methods", "GET, POST, OPTIONS"),
    ("access-control-expose-headers", "Date"),
)


@dataclass(slots=True)
class WebRouter:
    """The HTTP router. ``endpoints`` return API envelopes and ``handlers`` raw responses; both are keyed by path.

    ``is_ready`` tells whether the storage can be queried. The paths in ``always`` work without it.
    """

    is_ready: Callable[[], bool]
    values_of_label: Callable[[Form, str], Awaitable[Answer]]
    prefix: str = ""
    origins: str = ".*"
    endpoints: dict[str, tuple[tuple[str, ...], Endpoint]] = field(default_factory=dict)
    handlers: dict[str, tuple[tuple[str, ...], Handler]] = field(default_factory=dict)
    always: set[str] = field(default_factory=set)
    fallback: Handler | None = None
    """The handler for paths that match no route."""
    _origin: Regex = field(init=False)

    def __post_init__(self) -> None:
        self._origin = Regex(self.origins)

    async def __call__(self, request: Request) -> Reply:
        if redirect := clean_path_redirect(request):
            return redirect
        path = request.path
        if self.prefix:
            if path == "/":
                return Response(302, [("location", f"{self.prefix}/")])
            if not path.startswith(f"{self.prefix}/") and path != self.prefix:
                return plain(404, "404 page not found")
            path = path.removeprefix(self.prefix) or "/"
        try:
            found = await self._answer(request, path)
        except ApiError as error:
            found = refusal(error)
        except OSError as error:
            found = refusal(ApiError(ErrorType.INTERNAL, str(error)))
        if not isinstance(found, Response):
            return found
        if path.startswith(API) and (origin := request.headers.get("origin")) and self._origin.fullmatch(origin):
            found.headers += [*_CORS, ("access-control-allow-origin", origin), ("vary", "Origin")]
        return await _compressed(request, found)

    async def _answer(self, request: Request, path: str) -> Reply:
        if path.startswith(API) and request.method == "OPTIONS":
            return Response(204)
        methods, endpoint = self.endpoints.get(path, ((), None))
        if endpoint is None and path.startswith(f"{API}/label/") and path.endswith(_VALUES):
            name = unquote(path.removeprefix(f"{API}/label/").removesuffix(_VALUES))
            methods, endpoint = READ, lambda form: self.values_of_label(form, name)
        if path not in self.always and not self.is_ready() and (endpoint is not None or path in self.handlers):
            return plain(503, "Service Unavailable")
        if path in self.handlers:
            methods, handler = self.handlers[path]
            return await handler(request) if request.method in methods else _not_allowed(methods)
        if endpoint is None:
            if redirect := self._redirect_to_route(request, path):
                return redirect
            if self.fallback is not None and not path.startswith("/api/"):
                return await self.fallback(request)
            return plain(404, "404 page not found")
        if request.method not in methods:
            return _not_allowed(methods)
        answer = await endpoint(await Form.of(request))
        return Response(200, [JSON], await body_of(encode_answer(answer))) if is_large(answer.data) else reply(answer)

    def _redirect_to_route(self, request: Request, path: str) -> Response | None:
        """Redirect a path that differs from a route by a trailing slash, letter case or escapes."""
        route = unquote(path).removesuffix("/").lower()
        if route not in self.handlers and route not in self.endpoints:
            return None
        query = f"?{request.raw_query}" if request.raw_query else ""
        return Response(307, [("location", f"{self.prefix}{route}{query}")])


def _not_allowed(methods: tuple[str, ...]) -> Response:
    return plain(405, "Method Not Allowed", [("allow", ", ".join(methods))])


async def _compressed(request: Request, response: Response) -> Response:
    body = response.body
    if (isinstance(body, bytes) and len(body) < _SMALL) or "gzip" not in request.headers.get("accept-encoding").lower():
        return response
    headers = {name.lower(): value for name, value in response.headers}
    if "content-encoding" in headers:
        return response
    packed: bytes | AsyncIterator[bytes]
    if isinstance(body, bytes):
        packed = await asyncio.to_thread(gzip.compress, body, 1) if len(body) > _LONG else gzip.compress(body, 1)
    elif headers.get("content-type") == STREAM_TYPE:  # chunks are compressed already
        return response
    else:
        packed = _compressed_stream(body)
    return Response(
        response.status, [*response.headers, ("content-encoding", "gzip"), ("vary", "Accept-Encoding")], packed
    )


async def _compressed_stream(body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    compressor = isal_zlib.compressobj(1, wbits=_GZIP)
    async with aclosing(closable(body)) as pieces:
        async for piece in pieces:
            if packed := compressor.compress(piece):
                yield packed
    yield compressor.flush()
