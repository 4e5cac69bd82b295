"""Reverse proxy: streams bodies and tunnels upgraded connections."""

import contextlib
from collections.abc import AsyncIterator, Sequence
from typing import Protocol
from urllib.parse import urlsplit

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.kube.apimachinery.status import StatusError, bad_request, failure, internal
from sextant._shared.wire.http.messages import (
    ClientStream,
    Headers,
    RawStream,
    Reply,
    Response,
    Transport,
    TransportError,
    UpgradeRefusedError,
    UpgradeResponse,
)
from sextant._shared.wire.limits import SESSION_PATIENCE_SECONDS
from sextant._systems.kubernetes.apiserver.proxy.link_rewriter import MAX_PAGE_BYTES, LinkRewriter, unzipped
from sextant._systems.kubernetes.apiserver.request.body import read_body
from sextant._systems.kubernetes.apiserver.request.context import RequestContext

HEAD_TIMEOUT_SECONDS = 30.0
MAX_PROXIED_BODY_BYTES = 64 * 1024 * 1024
_TOKEN_PROTOCOL = "base64url.bearer.authorization.k8s.io."  # noqa: S105 - a protocol's name
# Belong to one connection or to the conversation with this server; never passed on.
_HOP_BY_HOP = frozenset(
    {"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade", "host"}
    | {"content-length", "authorization", "proxy-authorization", "cookie", "expect"}
)
_PRIVATE_PREFIXES = ("impersonate-", "x-remote-")
_UPGRADE_FIELDS = ("upgrade", "sec-websocket-key", "sec-websocket-version", "sec-websocket-extensions")
_MAX_ERROR_TEXT = 4096

type Fields = Sequence[tuple[str, str]]


class UnreachableError(StatusError):
    """The target server of a proxied request did not respond."""


class Upstream(Protocol):
    """The target of a proxied request, and its name in error messages."""

    @property
    def transport(self) -> Transport: ...

    @property
    def url(self) -> str: ...


def forwarded_headers(headers: Headers) -> list[tuple[str, str]]:
    return [
        (name, value)
        for name, value in headers
        if name not in _HOP_BY_HOP and not name.startswith((*_PRIVATE_PREFIXES, "sec-websocket-"))
    ]


async def forward_upgrade(context: RequestContext, upstream: Upstream, target: str, *, added: Fields = ()) -> Reply:
    """Proxy a connection upgrade request to the path ``target`` on ``upstream``, and tunnel the two connections.

    ``added`` are extra request headers. The handshake response is passed on unchanged.

    Raises:
        StatusError: 400, the request is not an upgrade; or the error with which the upstream server refused it.

    """
    request = context.request
    if not request.headers.get("upgrade"):
        raise bad_request("Upgrade request required")
    fields = [*forwarded_headers(request.headers), *added]
    fields += [(name, request.headers.get(name)) for name in _UPGRADE_FIELDS if name in request.headers]
    fields.append(("connection", "Upgrade"))
    protocols = [name for name in request.websocket_protocols if not name.startswith(_TOKEN_PROTOCOL)]
    if protocols:
        fields.append(("sec-websocket-protocol", ", ".join(protocols)))
    try:
        answer, far = await upstream.transport.upgrade(request.method, target, headers=fields)
    except UpgradeRefusedError as error:
        raise error_from_upstream(error.response.status, error.response.body) from error
    except (TransportError, TimeoutError, OSError) as error:
        raise unreachable(upstream, target, error) from error
    kept = [(name, value) for name, value in answer if name not in _HOP_BY_HOP or name == "upgrade"]
    kept.append(("connection", "Upgrade"))

    async def serve(near: RawStream) -> None:
        await join(near, far)

    return UpgradeResponse(serve, kept, patience_seconds=SESSION_PATIENCE_SECONDS)


async def join(near: RawStream, far: RawStream) -> None:
    """Copy bytes both ways between the client (``near``) and the upstream server (``far``).

    When either side ends, both connections are closed. All that the server has sent before its end is passed on.
    """
    try:
        await first_of(_copy_input(near, far), _copy_output(far, near))
    finally:
        await far.close()
        await near.close()


async def _copy_input(near: RawStream, far: RawStream) -> None:
    with contextlib.suppress(TransportError, ConnectionError):
        while data := await near.read():
            with contextlib.suppress(TransportError, ConnectionError):  # the server's last output may still be unread
                await far.write(data)


async def _copy_output(far: RawStream, near: RawStream) -> None:
    with contextlib.suppress(TransportError, ConnectionError):
        while data := await far.read():
            await near.write(data)


async def forward(
    context: RequestContext,
    upstream: Upstream,
    target: str,
    *,
    checked: bool = False,
    added: Fields = (),
    refuse_redirects: bool = False,
) -> Reply:
    """Proxy a request to the path ``target`` on ``upstream``, and stream the response back.

    ``added`` are extra request headers.

    Raises:
        StatusError: the upstream server cannot be reached; or ``checked`` is set and it responded with 400 or above; or
          ``refuse_redirects`` is set and it redirected (502).

    """
    request = context.request
    body = await read_body(context, MAX_PROXIED_BODY_BYTES)
    try:
        stream = await upstream.transport.stream(
            request.method,
            target,
            headers=[*forwarded_headers(request.headers), *added],
            body=body,
            timeout_seconds=HEAD_TIMEOUT_SECONDS,
        )
    except (TransportError, TimeoutError, OSError) as error:
        raise unreachable(upstream, target, error) from error
    if refuse_redirects and 300 <= stream.status < 400 and "location" in stream.headers:
        await stream.close()  # a client would follow it with its credentials
        raise failure(502, "InternalError", "the backend attempted to redirect this request, which is not permitted")
    if checked and stream.status >= 400:
        raise error_from_upstream(stream.status, await _error_text(stream))
    headers = [(name, value) for name, value in stream.headers if name not in _HOP_BY_HOP]
    return Response(stream.status, headers, _pieces(stream))


async def forward_page(context: RequestContext, upstream: Upstream, target: str, prefix: str) -> Reply:
    """Forward a request, rewriting redirects and HTML links to go through the proxy path ``prefix``."""
    reply = await forward(context, upstream, target)
    assert isinstance(reply, Response)
    hosts = frozenset({urlsplit(upstream.url).netloc, context.request.headers.get("host")})
    links = LinkRewriter(prefix, hosts)
    reply.headers = [(key, links.rewritten(value) if key == "location" else value) for key, value in reply.headers]
    headers = dict(reply.headers)
    is_page = headers.get("content-type", "").partition(";")[0].strip() == "text/html"
    if is_page and "location" not in headers and not isinstance(reply.body, bytes):
        await _rewrite_page(reply, links, headers.get("content-encoding", ""))
    return reply


async def _rewrite_page(reply: Response, links: LinkRewriter, encoding: str) -> None:
    """Rewrite a page's links in place. Oversized pages and unknown content encodings are left unchanged."""
    assert not isinstance(reply.body, bytes)
    source = aiter(reply.body)
    body = b""
    async for piece in source:
        body += piece
        if len(body) > MAX_PAGE_BYTES:
            reply.body = _then(body, source)
            return
    page = unzipped(body) if encoding == "gzip" else body if not encoding else None
    reply.body = body if page is None else links.page(page)
    if page is not None:
        reply.headers = [(key, value) for key, value in reply.headers if key != "content-encoding"]


async def _then(first: bytes, rest: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield first
    async for piece in rest:
        yield piece


async def _pieces(stream: ClientStream) -> AsyncIterator[bytes]:
    try:
        while piece := await stream.read():
            yield piece
    finally:
        await stream.close()


async def _error_text(stream: ClientStream) -> bytes:
    text = b""
    try:
        while len(text) < _MAX_ERROR_TEXT and (piece := await stream.read()):
            text += piece
    finally:
        await stream.close()
    return text[:_MAX_ERROR_TEXT]


def error_from_upstream(code: int, body: bytes) -> StatusError:
    """Convert a kubelet's error response to a StatusError."""
    text = body.decode(errors="replace").strip() or f"the server responded with the status code {code}"
    if code == 400:
        return bad_request(text)
    reasons = {401: "Unauthorized", 403: "Forbidden", 404: "NotFound", 405: "MethodNotAllowed", 429: "TooManyRequests"}
    if code in reasons:
        return failure(code, reasons[code], text)
    return failure(max(code, 500), "InternalError", text)


def unreachable(upstream: Upstream, target: str, error: Exception) -> StatusError:
    path = target.partition("?")[0]
    return UnreachableError(
        internal(f'error dialing backend: Get "{upstream.url}{path}": {str(error) or type(error).__name__}').status
    )
