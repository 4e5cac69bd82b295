"""A remote repository. Reads try the mirrors; writes go to the origin registry."""

import asyncio
import io
import logging
import re
from collections.abc import Awaitable, Callable, Sequence
from typing import BinaryIO, Protocol

from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import CodedError, ImageError, NotFoundError, PermissionDeniedError, UnavailableError
from sextant._shared.images.oci.manifest import (
    MAX_MANIFEST_BYTES,
    OCI_INDEX,
    Descriptor,
    Index,
    Manifest,
    describe_referrer,
    digest_of,
    load_object,
    parse_manifest,
    write_index,
)
from sextant._shared.images.oci.platform import MAX_NESTING, Platform, select
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.remote.hosts import PULL, PUSH, RESOLVE
from sextant._shared.images.remote.http import FileBody
from sextant._shared.images.remote.resolver import Answer, Registry
from sextant._shared.images.remote.retries import OVERLOADED, RegistryStatusError, broke_off
from sextant._shared.wire.http.messages import TransportError

CHUNK_BYTES = 32 << 20
"""The size of a chunk, for a registry that refuses a whole blob as too large."""
_REFERRER_PAGES = 16
_TAG_PAGES = 1000
_NO_REFERRERS_API = frozenset({400, 405, 406})
"""What some registries answer in place of the specified 404."""
_NEXT_PAGE = re.compile(r'<([^<>]*)>\s*;\s*rel="?next')
_OCTETS = ("content-type", "application/octet-stream")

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

    async def platform_manifest(
        self, top: Descriptor, data: bytes, host: Platform, foreign: Sequence[Platform] = ()
    ) -> tuple[Descriptor, bytes, Manifest]:
        """Descend from the manifest or index ``top``, whose content is ``data``, to the manifest for ``host``.

        The ``foreign`` platforms are the second choice.
        """
        for _ in range(MAX_NESTING):
            if isinstance(document := parse_manifest(data, top.media_type), Manifest):
                return top, data, document
            entry = select(document.manifests, host, foreign)
            top, data = await self.manifest(entry.digest)
            parse_manifest(data, entry.media_type)  # it must be what its index says
        raise ImageError(f"the indexes of {self.reference} are nested too deeply")

    async def blob(self, descriptor: Descriptor) -> bytes:
        async def read(registry: Registry) -> bytes:
            data = (await self._ask(registry, "GET", f"/blobs/{descriptor.digest}", limit=descriptor.size)).data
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
                answer = await self._ask(registry, "GET", path, ("accept", OCI_INDEX))
                found += _entries(answer.data)
                if not (link := _NEXT_PAGE.search(answer.headers.get("link"))):
                    return found
                path = registry.locate(answer.url, link[1])
            raise ImageError(f"the referrers of {digest} fill more than {_REFERRER_PAGES} pages")

        try:
            return await self._first(PULL, read)
        except (NotFoundError, RegistryStatusError) as problem:
            if isinstance(problem, RegistryStatusError) and problem.status not in _NO_REFERRERS_API:
                raise
            return await self._tagged_referrers(digest)

    async def tags(self) -> list[str]:
        async def read(registry: Registry) -> list[str]:
            found: list[str] = []
            path = "/tags/list"
            for _ in range(_TAG_PAGES):
                answer = await self._ask(registry, "GET", path)
                found += map(str, load_object(answer.data, "the list of tags").get("tags") or ())
                if not (link := _NEXT_PAGE.search(answer.headers.get("link"))):
                    return found
                path = registry.locate(answer.url, link[1])
            raise ImageError(f"the tags of {self.reference.repository} fill more than {_TAG_PAGES} pages")

        return await self._first(RESOLVE, read)

    async def check_login(self) -> None:
        """Raise ``PermissionDeniedError`` unless the registry itself accepts the credentials."""
        await self._first(PUSH, lambda one: one.fetch("GET", Reference(self.reference.host, ""), "/", []))

    async def put_blob(self, descriptor: Descriptor, source: bytes | BinaryIO) -> None:
        """Upload a blob in one streamed request, unless the repository has it."""

        async def upload(registry: Registry) -> None:
            try:
                await self._ask(registry, "HEAD", f"/blobs/{descriptor.digest}", is_push=True)
            except NotFoundError, PermissionDeniedError:  # the right to push need not include that to look
                await self._upload(registry, descriptor, io.BytesIO(source) if isinstance(source, bytes) else source)

        await self._first(PUSH, upload)

    async def put_manifest(self, media_type: str, data: bytes, tag: str = "") -> Descriptor:
        """Push a manifest.

        If it has a ``subject``, it is added to that subject's referrers, by the registry or else through the fallback
        tag.
        """
        subject, entry = describe_referrer(data, media_type)
        path, kind = f"/manifests/{tag or entry.digest}", ("content-type", media_type)
        answer = await self._first(PUSH, lambda one: self._ask(one, "PUT", path, kind, payload=data))
        if subject and not answer.headers.get("oci-subject"):
            others = [
                descriptor for descriptor in await self._tagged_referrers(subject) if descriptor.digest != entry.digest
            ]
            await self.put_manifest(OCI_INDEX, write_index([*others, entry]), attachment_tag(subject))
        return Descriptor.of(media_type, data)

    async def _upload(self, registry: Registry, descriptor: Descriptor, source: BinaryIO) -> None:
        """Upload a blob. Each attempt has a session of its own, as a failed one may hold a part of the blob."""
        retries = registry.retries()
        while True:
            url = _next_url(registry, await self._ask(registry, "POST", "/blobs/uploads/"))
            try:
                await self._complete(registry, url, descriptor, FileBody(source, descriptor.size))
            except RegistryStatusError as refusal:
                if refusal.status == 413 and descriptor.size > CHUNK_BYTES:  # a proxy in front limits bodies
                    await self._upload_chunks(registry, descriptor, source)
                    return
                if not (refusal.status in OVERLOADED and await retries.wait(refusal.retry_after)):
                    raise
            except TransportError as problem:
                if not (broke_off(problem) and await retries.wait()):
                    raise
            else:
                return

    async def _upload_chunks(self, registry: Registry, descriptor: Descriptor, source: BinaryIO) -> None:
        answer = await self._ask(registry, "POST", "/blobs/uploads/")
        source.seek(0)
        while piece := await asyncio.to_thread(source.read, CHUNK_BYTES):
            span = ("content-range", f"{source.tell() - len(piece)}-{source.tell() - 1}")
            answer = await self._ask(registry, "PATCH", _next_url(registry, answer), _OCTETS, span, payload=piece)
        await self._complete(registry, _next_url(registry, answer), descriptor, b"")

    async def _complete(self, registry: Registry, url: str, descriptor: Descriptor, rest: bytes | FileBody) -> None:
        """Close the upload session at ``url`` with the ``rest`` of the blob."""
        url += f"{'&' if '?' in url else '?'}digest={descriptor.digest}"
        reply = await registry.request("PUT", self.reference, url, [_OCTETS], rest)
        try:
            await reply.read()  # to its end, so that the connection is kept
        finally:
            await reply.close()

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
        is_push: bool = False,
    ) -> Answer:
        url = f"/{self.reference.path}{path}" if path.startswith("/") else path
        return await registry.fetch(method, self.reference, url, list(headers), payload, limit=limit, is_push=is_push)

    async def _first[T](self, capability: str, ask: Callable[[Registry], Awaitable[T]]) -> T:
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


def _next_url(registry: Registry, answer: Answer) -> str:
    """Return the URL of an upload session. Some registries name its host without a scheme."""
    location = answer.headers.get("location")
    return registry.locate(answer.url, f"//{location}" if location.startswith(f"{registry.server.host}/") else location)


def _entries(data: bytes) -> list[Descriptor]:
    index = parse_manifest(data)
    if not isinstance(index, Index):
        raise ImageError("the list of referrers is not an index")
    return list(index.manifests)
