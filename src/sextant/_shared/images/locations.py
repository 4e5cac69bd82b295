"""Fetching a single file from a path, a URL or a registry."""

import asyncio
from collections.abc import AsyncGenerator, Collection
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from urllib.parse import unquote, urljoin, urlsplit

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.secrets import mask_secrets
from sextant._shared.images.artifacts import fetch_artifact
from sextant._shared.images.errors import ImageError
from sextant._shared.images.policy.model import load_policies
from sextant._shared.images.remote.access import Access, user_credentials
from sextant._shared.images.remote.hosts import RegistryHost
from sextant._shared.images.remote.http import RegistryHttp
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.basic_auth import extract_login
from sextant._shared.wire.http.messages import TransportError

MAX_REDIRECTS = 10


async def fetch_file(
    location: str,
    max_bytes: int,
    image_policy: str = "",
    media_types: Collection[str] = (),
    *,
    egress: EgressPolicy | None = None,
) -> bytes:
    """Fetch a file of at most ``max_bytes`` from a path, a URL or an OCI registry (``oci://``, ``registry://``).

    If an ``image_policy`` file is given, the content is returned only if one of its policies accepts it.
    ``media_types`` restricts an OCI artifact's layer type, and ``egress`` the addresses that may be contacted.
    A location with ``egress`` is a tenant's, and is never pulled with the user's ``docker login``.
    """
    scheme = location.partition("://")[0].lower() if "://" in location else ""
    if scheme in ("oci", "registry"):
        policies = load_policies(Path(image_policy)) if image_policy else []
        name = location.partition("://")[2]
        artifact = await fetch_artifact(
            name,
            policies,
            media_types=media_types,
            max_bytes=max_bytes,
            must_be_covered=bool(image_policy),
            access=Access(user_credentials()) if egress is None else Access(egress=egress),
        )
        return artifact.data
    if image_policy:
        raise ImageError(f"{location} cannot be verified by {image_policy}: it is not in a registry")
    try:
        if scheme in ("http", "https"):
            return await _download(location, max_bytes, egress)
        if scheme in ("", "file"):
            path = Path(unquote(urlsplit(location).path) if scheme else location)
            return await asyncio.to_thread(_read, await egress.check_file(path) if egress else path, max_bytes)
    except (OSError, TransportError, ValueError) as error:
        raise ImageError(f"cannot read {mask_secrets(location)}: {error}") from error
    raise ImageError(f"{location}: unknown scheme {scheme!r} (valid values: file, http, https, oci, registry)")


def _read(path: Path, max_bytes: int) -> bytes:
    if path.stat().st_size > max_bytes or not path.is_file():
        raise ImageError(f"{path} is not a file of at most {max_bytes} bytes")
    return path.read_bytes()


async def _download(location: str, max_bytes: int, egress: EgressPolicy | None) -> bytes:
    data = bytearray()
    async with aclosing(stream_url(location, egress)) as pieces:
        async for piece in pieces:
            data += piece
            if len(data) > max_bytes:
                raise ImageError(f"{extract_login(location)[0]} has more than {max_bytes} bytes")
    return bytes(data)


async def stream_url(location: str, egress: EgressPolicy | None = None) -> AsyncGenerator[bytes]:
    """Yield the body of an HTTP or HTTPS URL, after its redirects. Its login goes only to its own server."""
    location, login = extract_login(location)
    async with AsyncExitStack() as stack:
        http = RegistryHttp(RegistryHost(urlsplit(location).netloc), SystemClock(), silence=30, egress=egress)
        stack.push_async_callback(http.close)
        url = location
        for _ in range(MAX_REDIRECTS):
            is_own_server = urlsplit(url)[:2] == urlsplit(location)[:2]
            reply = await http.send("GET", url, [("authorization", login)] if login and is_own_server else [])
            stack.push_async_callback(reply.close)
            if reply.status not in (301, 302, 303, 307, 308):
                break
            url = urljoin(url, reply.headers.get("location"))
            if urlsplit(url).scheme not in ("https", urlsplit(location).scheme):
                raise ImageError(f"{location} redirects to an address without TLS")
        if reply.status != 200:
            raise ImageError(f"{location} answered with status {reply.status}")
        while piece := await reply.read():
            yield piece
