"""Pulling manifests and blobs from a registry by the distribution protocol.

Promises: a host and the token server that it names get only that host's credentials, and a token goes only to the
host that asked for it; a blob is verified while it streams and resumed where it broke off.
Does not: choose among mirrors, or read other programs' credential files.
Upstream counterpart: containerd's docker resolver.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from urllib.parse import urlencode, urljoin

from sextant._shared.foundation.clock import Clock
from sextant._shared.images.content import ContentStore, Ingest
from sextant._shared.images.errors import CodedError, ImageError, NotFoundError, PermissionDeniedError, UnavailableError
from sextant._shared.images.oci.manifest import ACCEPT, MAX_MANIFEST_BYTES, Descriptor, digest_of
from sextant._shared.images.oci.reference import Reference, is_digest
from sextant._shared.images.remote.auth import Authorizer, Credentials, read_all, request_headers
from sextant._shared.images.remote.hosts import RegistryHost, canonical_host, default_host
from sextant._shared.images.remote.http import FileBody, RegistryHttp, RegistryReply
from sextant._shared.images.remote.retries import (
    ATTEMPTS,
    OVERLOADED,
    REDIRECTED,
    RegistryStatusError,
    Retries,
    broke_off,
    printable,
    read_reason,
)
from sextant._shared.images.remote.schemes import with_scheme
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.messages import Headers, TransportError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import is_loopback

__all__ = ["Answer", "Credentials", "Logins", "Registry", "is_loopback"]

logger = logging.getLogger("sextant.images.remote")
_CHALLENGES = 2
_REDIRECTS = 10
_IDLE_SECONDS = 60.0
_ACCEPT_MANIFESTS = ("accept", f"{ACCEPT}, */*")

type Logins = Callable[[str], Awaitable[Credentials]]
"""Returns the credentials for a host. It is called when that host first asks for them."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A successful response with its whole body. ``url`` is where it came from, after redirects."""

    url: str
    headers: Headers
    data: bytes


@dataclass(frozen=True, slots=True)
class _Request:
    method: str
    url: str
    headers: list[tuple[str, str]]
    payload: bytes | FileBody
    reference: Reference
    is_push: bool

    @property
    def scope(self) -> str:
        if not self.reference.path:  # a login, which is for no repository
            return ""
        return f"repository:{self.reference.path}:{'pull,push' if self.is_push else 'pull'}"


@dataclass(frozen=True, slots=True)
class _Hop:
    """The last response along a request's redirects, with the ``Authorization`` header that it answers."""

    reply: RegistryReply
    method: str
    url: str
    origin: Origin
    authorization: str


class Registry:
    """A client for one registry host during one pull or push, with its connections, tokens and credentials.

    ``server`` overrides the host's default settings. Only the last host (``is_last``) is retried when overloaded.
    ``logins`` serves the hosts that it redirects to, and the server itself if ``credentials`` are empty.
    """

    def __init__(
        self,
        host: str,
        credentials: Credentials,
        clock: Clock,
        *,
        plain_http: bool,
        server: RegistryHost | None = None,
        is_last: bool = True,
        egress: EgressPolicy | None = None,
        logins: Logins | None = None,
    ) -> None:
        self.server = server or default_host(host, plain_http=plain_http)
        self._credentials = credentials
        self._logins = logins
        self._attempts = ATTEMPTS if is_last else 1
        self._clock = clock
        self._egress = egress
        self._namespace = "" if self.server.serves(host) else host
        self._http = RegistryHttp(self.server, clock, silence=_IDLE_SECONDS, egress=egress)
        self._authorizers: dict[Origin, Authorizer] = {}
        self._login_lock, self._scheme_lock = asyncio.Lock(), asyncio.Lock()

    async def close(self) -> None:
        await self._http.close()

    def retries(self) -> Retries:
        """Return the back-off for the attempts of one request to this host."""
        return Retries(self._clock, self._attempts)

    async def resolve(self, reference: Reference) -> str:
        """Resolve a reference to its digest without counting as a pull; "" if the server reports none."""
        path = f"/{reference.path}/manifests/{reference.target}"
        digest = (await self.fetch("HEAD", reference, path, [_ACCEPT_MANIFESTS])).headers.get("docker-content-digest")
        return digest if is_digest(digest) else ""

    async def manifest(self, reference: Reference, target: str) -> tuple[str, bytes, str]:
        """Fetch a manifest by tag or digest; returns its digest, bytes and content type."""
        answer = await self.fetch("GET", reference, f"/{reference.path}/manifests/{target}", [_ACCEPT_MANIFESTS])
        digest = digest_of(answer.data)
        if target.startswith("sha256:") and target != digest:
            raise ImageError(f"manifest of {reference} is {digest}, expected {target}")
        return digest, answer.data, answer.headers.get("content-type")

    async def blob(self, reference: Reference, blob: Descriptor, content: ContentStore) -> None:
        """Fetch a blob into the content store, unless it is already present. Only attempts without progress count."""
        if content.has(blob.digest, blob.size):
            return
        with content.ingest(blob.digest) as writer:
            if writer.offset > blob.size:
                writer.restart()
            furthest, retries = writer.offset, Retries(self._clock)
            while writer.offset < blob.size:
                try:
                    await self._resume(reference, blob, writer)
                    if writer.offset <= furthest:
                        break  # the server has no more
                except (TransportError, TimeoutError) as problem:
                    logger.info("blob %s broke off at byte %d: %s", blob.digest, writer.offset, problem)
                    if writer.offset <= furthest and not await retries.wait():
                        raise UnavailableError(f"failed to fetch {blob.digest} of {reference}: {problem}") from problem
                if writer.offset > furthest:
                    furthest, retries = writer.offset, Retries(self._clock)
            await asyncio.to_thread(writer.commit, blob.digest, blob.size)

    async def _resume(self, reference: Reference, blob: Descriptor, writer: Ingest) -> None:
        path = f"/{reference.path}/blobs/{blob.digest}"
        extra = [("range", f"bytes={writer.offset}-")] if writer.offset else []
        stream = await self.request("GET", reference, path, extra)
        try:
            if writer.offset and not stream.headers.get("content-range").startswith(f"bytes {writer.offset}-"):
                writer.restart()  # the server sends the whole blob
            while piece := await stream.read():
                writer.write(piece)
                if writer.offset > blob.size:
                    writer.restart()
                    raise ImageError(f"blob {blob.digest} has more than its {blob.size} bytes")
        finally:
            await stream.close()

    # --- requests -------------------------------------------------------------------------------------------------

    async def request(
        self,
        method: str,
        reference: Reference,
        path: str,
        headers: list[tuple[str, str]],
        payload: bytes | FileBody = b"",
    ) -> RegistryReply:
        """Send a request with authentication, redirects and retries, and return the 2xx response.

        ``path`` is relative to ``/v2``, or a full URL that the server provided. A ``FileBody`` is not sent again to an
        overloaded server, which may have kept a part of it.
        """
        return (await self._request(_Request(method, path, headers, payload, reference, _is_write(method)))).reply

    async def fetch(
        self,
        method: str,
        reference: Reference,
        path: str,
        headers: list[tuple[str, str]],
        payload: bytes = b"",
        *,
        limit: int = MAX_MANIFEST_BYTES,
        is_push: bool = False,
    ) -> Answer:
        """Like ``request``, but read a body of at most ``limit`` bytes, and try again if the connection breaks.

        A read that ``is_push`` asks for the right to push, upon which some registries create the repository.
        """
        request = _Request(method, path, headers, payload, reference, is_push or _is_write(method))
        retries = self.retries()
        while True:
            try:
                hop = await self._request(request)
                try:
                    data = b"" if method == "HEAD" and hop.method == "GET" else await read_all(hop.reply, limit)
                    return Answer(hop.url, hop.reply.headers, data)
                finally:
                    await hop.reply.close()
            except TransportError as problem:
                if not (broke_off(problem) and await retries.wait()):
                    raise

    async def _request(self, request: _Request) -> _Hop:
        retries = Retries(self._clock, 1) if isinstance(request.payload, FileBody) else self.retries()
        challenges: list[Origin] = []
        while (hop := await self._send(request)).reply.status >= 300:
            status, headers, reason = hop.reply.status, hop.reply.headers, await read_reason(hop.reply)
            fields = headers.get_all("www-authenticate")
            if status == 401 and fields and challenges.count(hop.origin) < _CHALLENGES and len(challenges) < _REDIRECTS:
                challenges.append(hop.origin)
                with self._naming(request, hop.origin):
                    await (await self._authorizer(hop.origin)).answer(fields, request.scope, hop.authorization)
            elif status == 416 and any(name == "range" for name, _ in request.headers):
                request = replace(request, headers=[pair for pair in request.headers if pair[0] != "range"])
            elif status in OVERLOADED and await retries.wait(headers.get("retry-after")):
                logger.info("%s answered %d, and is asked again: %s", hop.origin, status, reason)
            elif request.method == "HEAD" and status not in (404, *OVERLOADED):  # only a body says why
                request = replace(request, method="GET")
            else:
                raise _refusal(request, status, reason, headers.get("retry-after"), self._login_note(hop.origin))
        return hop

    async def _send(self, request: _Request) -> _Hop:
        """Send a request along its redirects. Before the first, find out whether a host that may use TLS does."""
        async with self._scheme_lock:
            if self.server.may_use_tls:
                self.server = await with_scheme(self.server, self._clock, self._egress)
                self._http = RegistryHttp(self.server, self._clock, silence=_IDLE_SECONDS, egress=self._egress)
        return await self._follow(request)

    async def _follow(self, request: _Request) -> _Hop:
        url = self.server.origin + self.server.path + request.url if request.url.startswith("/") else request.url
        if self._namespace:
            url += ("&" if "?" in url else "?") + urlencode({"ns": self._namespace})
        for _ in range(_REDIRECTS):
            origin = self._origin_of(url)
            authorization = await self._authorization(origin, request)
            own = [*request.headers, *([("authorization", authorization)] if authorization else [])]
            headers = request_headers(self.server.header if self._is_own(origin) else (), own)
            reply = await self._http.send(request.method, url, headers, request.payload)
            if reply.status not in REDIRECTED:
                return _Hop(reply, request.method, url, origin, authorization)
            await reply.close()
            url = self.locate(url, reply.headers.get("location"))
        raise UnavailableError(f"registry {self.server.host} redirects more than {_REDIRECTS} times")

    def locate(self, url: str, location: str) -> str:
        """Resolve the ``location`` in the response to ``url``. It must not lead from TLS to plain HTTP."""
        scheme = url.partition("://")[0]
        with suppress(ValueError):
            if location and (target := urljoin(url, location)).startswith(("https://", f"{scheme}://")):
                return target
        address = printable(location.partition("?")[0])
        raise UnavailableError(f"registry {self.server.host} leads from {scheme} to {address!r}, which is not followed")

    def _origin_of(self, url: str) -> Origin:
        try:
            return replace(Origin.parse(url.partition("?")[0]), prefix="")
        except ValueError as problem:
            raise UnavailableError(f"registry {self.server.host} leads to an invalid URL: {problem}") from problem

    # --- credentials ----------------------------------------------------------------------------------------------

    def _is_own(self, origin: Origin) -> bool:
        """Whether ``origin`` is this server, however its port is spelled, or the same host over TLS."""
        if origin.is_tls:
            return canonical_host(origin.authority) == canonical_host(self.server.host)
        return origin == self._origin_of(self.server.origin)

    async def _authorization(self, origin: Origin, request: _Request) -> str:
        """Return the ``Authorization`` header for a host. Without a ready token there is none before a challenge."""
        if origin not in self._authorizers and not (self._credentials.registry_token and self._is_own(origin)):
            return ""
        with self._naming(request, origin):
            return await (await self._authorizer(origin)).authorization(request.scope)

    async def _authorizer(self, origin: Origin) -> Authorizer:
        async with self._login_lock:
            if origin not in self._authorizers:
                is_own = self._is_own(origin)
                credentials = self._credentials if is_own else Credentials()
                # A redirect must not be able to make another host's login cross the network in the clear.
                is_safe = is_own or origin.is_tls or is_loopback(origin.host)
                if self._logins and is_safe and credentials == Credentials():
                    credentials = await self._logins(self.server.host if is_own else origin.authority)
                self._authorizers[origin] = Authorizer(
                    credentials,
                    self._http,
                    self._clock,
                    is_tls=origin.is_tls,
                    header=self.server.header if is_own else (),
                    is_redirect_target=not is_own,
                )
            return self._authorizers[origin]

    def _login_note(self, origin: Origin) -> str:
        return self._authorizers[origin].login_note if origin in self._authorizers else ""

    @contextmanager
    def _naming(self, request: _Request, origin: Origin) -> Iterator[None]:
        """Name the image in the errors of the token server of ``origin``, and the login in its refusals."""
        try:
            yield
        except PermissionDeniedError as problem:
            raise PermissionDeniedError(f"{_failure(request)}: {problem}{self._login_note(origin)}") from problem
        except UnavailableError as problem:
            raise UnavailableError(f"{_failure(request)}: {problem}") from problem


def _is_write(method: str) -> bool:
    return method not in ("GET", "HEAD")


def _failure(request: _Request) -> str:
    if not request.reference.path:
        return f"failed to log in to {request.reference.host}"
    return f'failed to push "{request.reference}"' if request.is_push else f'failed to pull image "{request.reference}"'


def _refusal(request: _Request, status: int, reason: str, retry_after: str, login_note: str) -> CodedError:
    reference, text = request.reference, reason or "no reason given"
    if status == 404 and not _is_write(request.method):
        detail = f" ({reason})" if reason else ""
        return NotFoundError(f'failed to resolve image "{reference}": {reference}: not found{detail}')
    text += login_note if status in (401, 403) else ""
    if status in (401, 403) and reference.path and not request.is_push:
        return PermissionDeniedError(
            f"{_failure(request)}: pull access denied, repository does not exist or may require authorization: {text}"
        )
    message = f"{_failure(request)}: the registry answered {status}: {text}"
    return PermissionDeniedError(message) if status in (401, 403) else RegistryStatusError(message, status, retry_after)
