"""Pulling manifests and blobs from a registry by the distribution protocol.

Promises: credentials go to the registry and to the token server it names, never along a redirect to another host;
a blob is verified while it streams and resumed where it broke off.
Does not: choose among mirrors, or read other programs' credential files.
Upstream counterpart: containerd's docker resolver.
"""

import asyncio
import logging
from urllib.parse import urlencode, urljoin, urlsplit

import orjson

from sextant.foundation.clock import Clock
from sextant.images.content import ContentStore, Ingest
from sextant.images.errors import CodedError, ImageError, NotFoundError, PermissionDeniedError, UnavailableError
from sextant.images.oci.manifest import ACCEPT, MAX_MANIFEST_BYTES, Descriptor, digest_of
from sextant.images.oci.reference import Reference, is_digest
from sextant.images.remote.auth import Authorizer, Credentials, read_all
from sextant.images.remote.hosts import RegistryHost, default_host
from sextant.images.remote.http import RegistryHttp, RegistryReply
from sextant.wire.egress import EgressPolicy
from sextant.wire.http.messages import Headers, TransportError
from sextant.wire.http.proxies import is_loopback
from sextant.wire.http.retry_after import retry_after_seconds

__all__ = ["Credentials", "Registry", "is_loopback"]

logger = logging.getLogger("sextant.images.remote")
_ATTEMPTS = 5
_CHALLENGES = 2
_REDIRECTS = 10
_IDLE_SECONDS = 60.0
_LONGEST_PAUSE_SECONDS = 30.0
_RETRIED = frozenset({408, 429, 500, 502, 503, 504})
_REDIRECTED = frozenset({301, 302, 303, 307, 308})


class Registry:
    """A client for one registry host during one pull, with its connections, tokens and credentials.

    ``server`` overrides the host's default settings. Only the last host (``is_last``) is retried when overloaded.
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
    ) -> None:
        self.server = server or default_host(host, plain_http=plain_http)
        self._is_last = is_last
        self._clock = clock
        self._namespace = "" if self.server.serves(host) else host
        self._http = RegistryHttp(self.server, clock, silence=_IDLE_SECONDS, egress=egress)
        self._authorizer = Authorizer(credentials, self._http, clock, is_tls=self.server.scheme == "https")

    async def close(self) -> None:
        await self._http.close()

    async def resolve(self, reference: Reference) -> str:
        """Resolve a reference to its digest without counting as a pull; "" if the server reports none."""
        path = f"/{reference.path}/manifests/{reference.target}"
        stream = await self.request("HEAD", reference, path, [("accept", ACCEPT)])
        await stream.close()
        digest = stream.headers.get("docker-content-digest")
        return digest if is_digest(digest) else ""

    async def manifest(self, reference: Reference, target: str) -> tuple[str, bytes, str]:
        """Fetch a manifest by tag or digest; returns its digest, bytes and content type."""
        path = f"/{reference.path}/manifests/{target}"
        stream = await self.request("GET", reference, path, [("accept", ACCEPT)])
        try:
            data = await read_all(stream, MAX_MANIFEST_BYTES)
        finally:
            await stream.close()
        digest = digest_of(data)
        if target.startswith("sha256:") and target != digest:
            raise ImageError(f"manifest of {reference} is {digest}, expected {target}")
        return digest, data, stream.headers.get("content-type")

    async def blob(self, reference: Reference, blob: Descriptor, content: ContentStore) -> None:
        """Fetch a blob into the content store, unless it is already present."""
        if content.has(blob.digest, blob.size):
            return
        for attempt in range(_ATTEMPTS):
            try:
                with content.ingest(blob.digest) as writer:
                    await self._resume(reference, blob, writer)
                    await asyncio.to_thread(writer.commit, blob.digest, blob.size)
            except (TransportError, TimeoutError) as problem:
                if attempt + 1 == _ATTEMPTS:
                    raise UnavailableError(f"failed to fetch {blob.digest} of {reference}: {problem}") from problem
                logger.info("blob %s broke off: %s", blob.digest, problem)
                await self._clock.sleep(0.2 * 2**attempt)
            else:
                return

    async def _resume(self, reference: Reference, blob: Descriptor, writer: Ingest) -> None:
        if writer.offset > blob.size:
            writer.restart()
        if writer.offset == blob.size and blob.size:
            return
        path = f"/{reference.path}/blobs/{blob.digest}"
        extra = [("range", f"bytes={writer.offset}-")] if writer.offset else []
        stream = await self.request("GET", reference, path, extra)
        try:
            expected = f"bytes {writer.offset}-"
            if writer.offset and not (
                stream.status == 206 and stream.headers.get("content-range").startswith(expected)
            ):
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
        self, method: str, reference: Reference, path: str, headers: list[tuple[str, str]], payload: bytes = b""
    ) -> RegistryReply:
        """Send a request with authentication, redirects and retries, and return the 2xx response.

        ``path`` is relative to ``/v2``, or a full URL that the server provided.
        """
        is_read = method in ("GET", "HEAD")
        scope = f"repository:{reference.path}:{'pull' if is_read else 'pull,push'}"
        url = self.server.origin + self.server.path + path if path.startswith("/") else path
        if self._namespace:
            url += ("&" if "?" in url else "?") + urlencode({"ns": self._namespace})
        attempt = challenges = 0
        while True:
            shown = self._authorizer.header(scope)
            stream = await self._follow(method, url, headers, shown, payload)
            if stream.status < 300:
                return stream
            try:
                body = await read_all(stream, 65536)
            except ImageError:
                body = b"an error page of more than 64 KiB"  # its status still says what to do
            finally:
                await stream.close()
            if stream.status == 401 and challenges < _CHALLENGES:
                challenges += 1
                await self._authorizer.answer(stream.headers.get_all("www-authenticate"), scope, shown)
            elif stream.status == 416 and any(name == "range" for name, _ in headers):
                headers = [pair for pair in headers if pair[0] != "range"]
            elif stream.status in (403, 405) and method == "HEAD":  # only a body says why
                method = "GET"
            elif stream.status in _RETRIED and attempt + 1 < _ATTEMPTS and self._is_last:
                attempt += 1
                await self._clock.sleep(self._pause(stream.headers, attempt))
            else:
                raise (_refusal if is_read else _push_refusal)(reference, stream.status, body)

    def _pause(self, headers: Headers, attempt: int) -> float:
        """Return the delay before a retry, from ``Retry-After`` (seconds or a date) if present."""
        seconds = retry_after_seconds(headers.get("retry-after"), self._clock.now())
        return float(0.2 * 2**attempt) if seconds is None else min(seconds, _LONGEST_PAUSE_SECONDS)

    async def _follow(
        self, method: str, url: str, headers: list[tuple[str, str]], authorization: str, payload: bytes
    ) -> RegistryReply:
        first = urlsplit(self.server.origin)
        for _ in range(_REDIRECTS):
            parts = urlsplit(url)
            sent = [*headers, ("user-agent", "sextant")]
            if parts.netloc == first.netloc:
                sent += self.server.header
                sent += [("authorization", authorization)] if authorization else []
            stream = await self._http.send(method, url, sent, payload)
            if stream.status not in _REDIRECTED:
                return stream
            location = urljoin(url, stream.headers.get("location"))
            await stream.close()
            if parts.scheme == "https" and urlsplit(location).scheme != "https":
                raise UnavailableError(f"registry {first.netloc} redirects from https to {location!r}")
            url = location
        raise UnavailableError(f"registry {first.netloc} redirects more than {_REDIRECTS} times")


def _push_refusal(reference: Reference, status: int, body: bytes) -> CodedError:
    kind = PermissionDeniedError if status in (401, 403) else UnavailableError
    text = body[:300].decode(errors="replace").strip()
    return kind(f'failed to push "{reference}": the registry answered {status}: {text}')


def _reason(body: bytes) -> str:
    """Return the registry's first error message, or else the start of the body."""
    try:
        first = orjson.loads(body)["errors"][0]
        return f"{first['code']}: {first['message']}"[:300]
    except (ValueError, LookupError, TypeError):
        return body[:300].decode(errors="replace").strip() or "no reason given"


def _refusal(reference: Reference, status: int, body: bytes) -> CodedError:
    text = _reason(body)
    if status == 404:
        return NotFoundError(f'failed to resolve image "{reference}": {reference}: not found')
    if status in (401, 403):
        return PermissionDeniedError(
            f'failed to pull image "{reference}": pull access denied, repository does not exist or may require '
            f"authorization: {text}"
        )
    return UnavailableError(f'failed to pull image "{reference}": the registry answered {status}: {text}')
