"""Pulling an image: resolve, fetch, verify, unpack, list."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, TypeVar

from sextant.foundation.clock import Clock
from sextant.images.content import ContentStore
from sextant.images.oci.manifest import Descriptor, Index, Manifest, parse_manifest
from sextant.images.oci.platform import Platform, select
from sextant.images.oci.reference import Reference, parse_reference
from sextant.images.remote.client import Credentials, Registry, is_loopback
from sextant.images.remote.hosts import PULL, RESOLVE, hosts_of
from sextant.runtime.errors import CRIError, UnavailableError
from sextant.runtime.image.store import Image, ImageStore
from sextant.runtime.system.keyed import KeyedLocks
from sextant.wire.http.messages import TransportError

_PARALLEL_BLOBS = 3
T = TypeVar("T")

logger = logging.getLogger("sextant.runtime.transfer")


class Transfer:
    """Pulls; the same blob, wanted by several images at once, is fetched once.

    ``directories`` hold what is configured for single registries, in the form that containerd reads.
    """

    def __init__(
        self,
        images: ImageStore,
        content: ContentStore,
        host: Platform,
        clock: Clock,
        insecure_registries: tuple[str, ...],
        directories: Sequence[Path] = (),
    ) -> None:
        self._images = images
        self._content = content
        self._host = host
        self._clock = clock
        self._insecure = insecure_registries
        self._directories = directories
        self._blobs = KeyedLocks()
        self._references = KeyedLocks()

    async def pull(self, text: str, auth: dict[str, Any]) -> Image:
        reference = parse_reference(text)
        async with AsyncExitStack() as stack:
            registries = self._registries(reference, Credentials.from_cri(auth))
            for one in registries:
                stack.push_async_callback(one.close)
            try:
                async with self._references.hold(str(reference)), self._images.lease():
                    return await self._pull(registries, reference)
            except BaseExceptionGroup as problems:
                raise problems.exceptions[0] from None

    def _registries(self, reference: Reference, credentials: Credentials) -> list[Registry]:
        """The servers for this pull in their order. Credentials are for the registry itself, never for its mirrors."""
        name = reference.host
        plain = is_loopback(name) or name in self._insecure
        servers = hosts_of(name, self._directories, plain_http=plain)
        return [
            Registry(
                name,
                credentials if server.serves(name) else Credentials(),
                self._clock,
                plain_http=plain,
                server=server,
                is_last=server is servers[-1],
            )
            for server in servers
        ]

    async def _pull(self, registries: list[Registry], reference: Reference) -> Image:
        needed = {PULL} if reference.digest else {PULL, RESOLVE}
        top = await self._first(registries, needed, reference, lambda one: one.resolve(reference))
        known = self._images.find(str(reference.with_digest(top))) if top else None
        if known is not None and self._images.is_whole(known):
            # what the registry has under this name is here already
            await self._images.unpack(known)
            return self._images.add(known.manifest, [str(reference)])
        target = top or reference.target
        needed = {PULL} if top else needed
        return await self._fetch(registries, needed, reference, target)

    async def _first(
        self,
        registries: list[Registry],
        needed: set[str],
        reference: Reference,
        ask: Callable[[Registry], Awaitable[T]],
    ) -> T:
        """The answer of the first server that has one; else the failure of the last, which is nearest to the source."""
        able = [one for one in registries if needed <= one.server.capabilities]
        for one in able:
            try:
                return await ask(one)
            except (CRIError, TransportError) as problem:
                if one is not able[-1]:
                    logger.info("registry %s is passed over for %s: %s", one.server.host, reference, problem)
                elif isinstance(problem, TransportError):
                    raise UnavailableError(f'failed to pull image "{reference}": {problem}') from problem
                else:
                    raise
        raise UnavailableError(f'failed to pull image "{reference}": no host is configured that may {sorted(needed)}')

    async def _fetch(self, registries: list[Registry], needed: set[str], reference: Reference, target: str) -> Image:
        top, data, kind = await self._first(registries, needed, reference, lambda one: one.manifest(reference, target))
        digest = top
        document = parse_manifest(data, kind)
        if isinstance(document, Index):
            chosen = select(document.manifests, self._host)
            digest, data, _ = await self._first(
                registries, {PULL}, reference, lambda one: one.manifest(reference, chosen.digest)
            )
            document = parse_manifest(data, chosen.media_type)
        if not isinstance(document, Manifest):
            raise UnavailableError(f'failed to pull image "{reference}": its index points at another index')
        limit = asyncio.Semaphore(_PARALLEL_BLOBS)
        async with asyncio.TaskGroup() as group:
            for blob in {item.digest: item for item in (document.config, *document.layers)}.values():
                group.create_task(self._blob(registries, reference, blob, limit), name=f"fetch {blob.digest}")
        self._content.put(data, digest)
        await self._images.unpack(self._images.describe(digest))
        return self._images.add(digest, [str(reference), str(reference.with_digest(top))])

    async def _blob(
        self, registries: list[Registry], reference: Reference, blob: Descriptor, limit: asyncio.Semaphore
    ) -> None:
        async with limit, self._blobs.hold(blob.digest):
            await self._first(registries, {PULL}, reference, lambda one: one.blob(reference, blob, self._content))
