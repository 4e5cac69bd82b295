"""A remote repository. Reads try the mirrors; writes go to the origin registry."""

import asyncio
import io
import logging
import re
from collections.abc import Awaitable, Callable, Sequence
from typing import BinaryIO, Protocol, TypeVar
from urllib.parse import urljoin

from sextant.images.content import ContentStore
from sextant.images.errors import CodedError, ImageError, NotFoundError, UnavailableError
from sextant.images.oci.manifest import (
    MAX_MANIFEST_BYTES,
    OCI_INDEX,
    Descriptor,
    Index,
    describe_referrer,
    digest_of,
    parse_manifest,
    write_index,
)
from sextant.images.oci.reference import Reference
from sextant.images.remote.auth import read_all
from sextant.images.remote.hosts import PULL, PUSH, RESOLVE
from sextant.images.remote.resolver import Registry
from sextant.wire.http.messages import Headers, TransportError

CHUNK_BYTES = 32 << 20
_REFERRER_PAGES = 16
_NEXT_PAGE = re.compile(r'<([^<>]*)>\s*;\s*rel="?next')
_OCTETS = ("content-type", "application/octet-stream")
T = TypeVar("T")

logger = logging.getLogger("sextant.images.remote")


class Fetcher(Protocol):
    """Read-only repository access for verifiers.

    Content fetched by digest is verified; missing content raises ``NotFoundError``.
    """

    async def manifest(self, target: str) -> tuple[Descriptor, bytes]:
        """Return the manifest or index with this tag or digest."""
        ...

    async def blob(self, descriptor: Descriptor) -> bytes:
        """Return a whole blob. The caller must check its size first."""
        ...

    async def referrers(self, digest: str) -> list[Descriptor]:
        """List the manifests whose subject is ``digest``."""
        ...


def attachment_tag(digest: str, suffix: str = "") -> str:
    """Return the tag ``sha256-<hex><suffix>`` under which signatures and other attachments of ``digest`` are stored.

    It is the fallback for registries without the referrers API.
    """
    return digest.replace(":", "-") + suffix


class Repository:
    """A client for the repository of ``reference``. ``registries`` are tried in order, and the caller closes them."""

    def __init__(self, reference: Reference, registries: Sequence[Registry]) -> None:
        self.reference = reference
        self._registries = registries

    async def manifest(self, target: str) -> tuple[Descriptor, bytes]:
        needed = PULL if target.startswith("sha256:") else RESOLVE
        digest, data, kind = await self._first(needed, lambda one: one.manifest(self.reference, target))
        return Descriptor(parse_manifest(data, kind).media_type, digest, len(data)), data

    async def claimed_digest(self) -> str:
        """Return the reference's digest as the registry reports it, unverified; "" if it reports none.

        This is a HEAD request, which registries do not count as a pull.
        """
        return await self._first(PULL if self.reference.digest else RESOLVE, lambda one: one.resolve(self.reference))

    async def resolve(self) -> Descriptor:
        """Resolve the reference to a descriptor. The digest is computed locally rather than trusted."""
        descriptor, _ = await self.manifest(self.reference.target)
        return descriptor

    async def blob(self, descriptor: Descriptor) -> bytes:
        async def read(registry: Registry) -> bytes:
            _, data = await self._ask(registry, "GET", f"/blobs/{descriptor.digest}", limit=descriptor.size)
            if (found := digest_of(data)) != descriptor.digest:
                raise ImageError(f"blob of {self.reference.repository} is {found}, expected {descriptor.digest}")
            return data

        return await self._first(PULL, read)

    async def download(self, descriptor: Descriptor, content: ContentStore) -> None:
        await self._first(PULL, lambda one: one.blob(self.reference, descriptor, content))

    async def referrers(self, digest: str) -> list[Descriptor]:
        async def read(registry: Registry) -> list[Descriptor]:
            found, path = [], f"/referrers/{digest}"
            for _ in range(_REFERRER_PAGES):
                headers, data = await self._ask(registry, "GET", path, ("accept", OCI_INDEX))
                found += _entries(data)
                if not (link := _NEXT_PAGE.search(headers.get("link"))):
                    return found
                path = _located(registry, link[1])
            raise ImageError(f"the referrers of {digest} fill more than {_REFERRER_PAGES} pages")

        try:
            return await self._first(PULL, read)
        except NotFoundError:
            return await self._tagged_referrers(digest)

    async def put_blob(self, descriptor: Descriptor, source: bytes | BinaryIO) -> None:
        """Upload a blob unless the repository has it."""

        async def upload(registry: Registry) -> None:
            try:
                await self._ask(registry, "HEAD", f"/blobs/{descriptor.digest}")
            except NotFoundError:
                await self._upload(registry, descriptor, io.BytesIO(source) if isinstance(source, bytes) else source)

        await self._first(PUSH, upload)

    async def put_manifest(self, media_type: str, data: bytes, tag: str = "") -> Descriptor:
        """Push a manifest.

        If it has a ``subject``, it is added to that subject's referrers, by the registry or else through the fallback
        tag.
        """
        subject, entry = describe_referrer(data, media_type)
        path, kind = f"/manifests/{tag or entry.digest}", ("content-type", media_type)
        headers, _ = await self._first(PUSH, lambda one: self._ask(one, "PUT", path, kind, payload=data))
        if subject and not headers.get("oci-subject"):
            others = [
                descriptor for descriptor in await self._tagged_referrers(subject) if descriptor.digest != entry.digest
            ]
            await self.put_manifest(OCI_INDEX, write_index([*others, entry]), attachment_tag(subject))
        return Descriptor.of(media_type, data)

    async def _upload(self, registry: Registry, descriptor: Descriptor, source: BinaryIO) -> None:
        headers, _ = await self._ask(registry, "POST", "/blobs/uploads/")
        source.seek(0)
        if descriptor.size > CHUNK_BYTES:
            while piece := await asyncio.to_thread(source.read, CHUNK_BYTES):
                span = ("content-range", f"{source.tell() - len(piece)}-{source.tell() - 1}")
                url = _located(registry, headers.get("location"))
                headers, _ = await self._ask(registry, "PATCH", url, _OCTETS, span, payload=piece)
        url = _located(registry, headers.get("location"))
        url += f"{'&' if '?' in url else '?'}digest={descriptor.digest}"
        await self._ask(registry, "PUT", url, _OCTETS, payload=source.read())

    async def _tagged_referrers(self, digest: str) -> list[Descriptor]:
        try:
            _, data = await self.manifest(attachment_tag(digest))
        except NotFoundError:
            return []
        return _entries(data)

    async def _ask(
        self,
        registry: Registry,
        method: str,
        path: str,
        *headers: tuple[str, str],
        payload: bytes = b"",
        limit: int = MAX_MANIFEST_BYTES,
    ) -> tuple[Headers, bytes]:
        place = f"/{self.reference.path}{path}" if path.startswith("/") else path
        reply = await registry.request(method, self.reference, place, list(headers), payload)
        try:
            return reply.headers, await read_all(reply, limit)
        finally:
            await reply.close()

    async def _first(self, capability: str, ask: Callable[[Registry], Awaitable[T]]) -> T:
        """Call ``ask`` with each host that has ``capability`` (pull, resolve or push); return the first success.

        If all fail, the last error is raised. Writes go only to the origin registry, the last host.
        """
        able = [registry for registry in self._registries if capability in registry.server.capabilities]
        if not able:
            raise UnavailableError(f"no host of {self.reference.host} has the capability {capability!r}")
        for mirror in able[:-1] if capability != PUSH else ():
            try:
                return await ask(mirror)
            except (CodedError, TransportError) as problem:
                logger.info("registry %s is passed over for %s: %s", mirror.server.host, self.reference, problem)
        try:
            return await ask(able[-1])
        except TransportError as problem:
            raise UnavailableError(f"registry {self.reference.host} does not answer: {problem}") from problem


def _located(registry: Registry, location: str) -> str:
    url = urljoin(f"{registry.server.origin}/", location)
    if not location or not url.startswith(("https://", f"{registry.server.scheme}://")):
        raise UnavailableError(f"registry {registry.server.origin} leads on to {location!r}, which is not followed")
    return url


def _entries(data: bytes) -> list[Descriptor]:
    index = parse_manifest(data)
    if not isinstance(index, Index):
        raise ImageError("the list of referrers is not an index")
    return list(index.manifests)
