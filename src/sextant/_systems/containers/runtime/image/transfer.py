"""Pulling an image: resolves, fetches, verifies and unpacks it, then adds it to the image store."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.images.blob_cache import CachedContentStore
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import NotFoundError
from sextant._shared.images.oci.manifest import Descriptor, ImageConfig, Manifest, chain_ids, parse_config
from sextant._shared.images.oci.platform import Platform
from sextant._shared.images.oci.reference import Reference, parse_reference
from sextant._shared.images.remote.control_planes import ControlPlanes, ImageLocations, loopback_port
from sextant._shared.images.remote.hosts import RegistryHost, hosts_of, is_configured
from sextant._shared.images.remote.http import with_route_hint
from sextant._shared.images.remote.repository import Repository
from sextant._shared.images.remote.resolver import Credentials, Registry, is_loopback
from sextant._systems.containers.runtime.errors import ImageError, UnavailableError
from sextant._systems.containers.runtime.image.cached_repository import CachedRepository
from sextant._systems.containers.runtime.image.store import Image, ImageStore
from sextant._systems.containers.runtime.image.verification import Verifiers
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks

_PARALLEL_BLOBS = 3
type _OnResolved = Callable[[str, Sequence[Descriptor]], None]

logger = logging.getLogger("sextant.runtime.transfer")


class ImageProvider(Protocol):
    """The interface of ``image-provider`` plug-ins, which make certain images on the node in place of a pull."""

    def offers(self, reference: Reference) -> bool: ...

    async def provide(self, reference: Reference, content: ContentStore) -> str:
        """Store the image's blobs in ``content``, and return the digest of its manifest."""
        ...


class Transfer:
    """Pulls images. Concurrent pulls download a shared blob only once.

    ``directories`` hold per-registry host configuration in containerd's format. An image on a loopback port that has
    none may also come from the ``control_planes``.
    """

    def __init__(
        self,
        images: ImageStore,
        content: ContentStore,
        host: Platform,
        clock: Clock,
        insecure_registries: tuple[str, ...],
        directories: Sequence[Path] = (),
        verifiers: Verifiers | None = None,
        providers: Sequence[ImageProvider] = (),
        control_planes: Callable[[], ControlPlanes] | None = None,
    ) -> None:
        self._images = images
        self._content = content
        self._host = host
        self._clock = clock
        self._insecure = insecure_registries
        self._directories = directories
        self._verifiers = verifiers
        self._providers = providers
        self._control_planes = control_planes
        self._blobs = KeyedLocks()
        self._references = KeyedLocks()

    async def pull(
        self,
        text: str,
        auth: dict[str, Any],
        on_resolved: _OnResolved = lambda *_: None,
        *,
        platform: Platform | None = None,
    ) -> Image:
        """Pull an image. ``on_resolved`` gets its verified digest and the layers to fetch, before they are fetched.

        ``platform`` is a variant of this machine's platform that is to be preferred.
        """
        reference = parse_reference(text)
        if provider := next((provider for provider in self._providers if provider.offers(reference)), None):
            return await self._provided(provider, reference)
        credentials, locations = Credentials.from_cri(auth), ImageLocations()
        if self._control_planes and loopback_port(reference) and not is_configured(reference.host, self._directories):
            locations = await self._control_planes().locate(reference, credentials, self._clock)
        try:
            return await self._pull_from(
                self._registries(reference, credentials, locations.hosts),
                reference,
                on_resolved,
                platform or self._host,
            )
        except (NotFoundError, UnavailableError) as problem:
            if locations.hosts or not locations.misses:
                raise
            misses = "; ".join(f"{address}: {reason}" for address, reason in sorted(locations.misses.items()))
            error_type = NotFoundError if isinstance(problem, NotFoundError) else UnavailableError
            raise error_type(
                f"no control plane offers {reference} ({misses}), nor this machine: {problem}"
            ) from problem

    @asynccontextmanager
    async def connect(
        self,
        reference: Reference,
        credentials: Credentials,
        *,
        hosts_dir: Path | None = None,
        plain_http: bool = False,
        header: Sequence[tuple[str, str]] = (),
    ) -> AsyncIterator[Repository]:
        """Open a repository for a client that brings settings of its own. ``hosts_dir`` replaces the directories."""
        plain = plain_http or self._is_insecure(reference.host)
        hosts = hosts_of(reference.host, [hosts_dir] if hosts_dir else self._directories, plain_http=plain)
        hosts = [replace(host, header=(*host.header, *header)) for host in hosts]
        registries = self._registries(reference, credentials, hosts)
        async with AsyncExitStack() as stack:
            for registry in registries:
                stack.push_async_callback(registry.close)
            yield Repository(reference, registries)

    async def verify(self, repository: Repository, top: Descriptor) -> None:
        """Raise ``VerificationError`` unless every verifier accepts what the repository's reference resolved to."""
        if self._verifiers:
            await self._verifiers.verify(repository.reference, top, repository)

    async def download(self, repository: Repository, blob: Descriptor) -> None:
        async with self._blobs.hold(blob.digest):
            if isinstance(self._content, CachedContentStore):
                await asyncio.to_thread(self._content.restore, blob.digest, blob.size)
            await repository.download(blob, self._content)

    def _is_insecure(self, host: str) -> bool:
        return is_loopback(host) or host in self._insecure

    async def _pull_from(
        self, registries: list[Registry], reference: Reference, on_resolved: _OnResolved, platform: Platform
    ) -> Image:
        async with AsyncExitStack() as stack:
            for registry in registries:
                stack.push_async_callback(registry.close)
            try:
                async with self._references.hold(str(reference)):
                    repository = CachedRepository(reference, registries, self._content)
                    return await self._pull(repository, on_resolved, platform)
            except BaseExceptionGroup as problems:
                raise with_route_hint(problems.exceptions[0], reference.host) from None
            except UnavailableError as problem:
                raise with_route_hint(problem, reference.host) from problem.__cause__

    async def _provided(self, provider: ImageProvider, reference: Reference) -> Image:
        async with self._references.hold(str(reference)), self._images.lease():
            known = self._images.find(str(reference))
            is_known = known is not None and self._images.is_whole(known)
            digest = known.manifest if known and is_known else await provider.provide(reference, self._content)
            await self._images.unpack(self._images.describe(digest))
            return self._images.add(digest, [str(reference)])

    def _registries(
        self, reference: Reference, credentials: Credentials, located: list[RegistryHost]
    ) -> list[Registry]:
        """Return the hosts to try, in order. Credentials go only to the registry itself, never to mirrors."""
        name = reference.host
        plain = self._is_insecure(name)
        servers = located or hosts_of(name, self._directories, plain_http=plain)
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

    async def _pull(self, repository: CachedRepository, on_resolved: _OnResolved, platform: Platform) -> Image:
        """Pull an image. The tag is resolved once, and everything else is fetched by digest."""
        reference = repository.reference
        claimed = await repository.current_digest(platform, self._images.foreign, self._clock)
        target = reference.digest or claimed
        if target and not self._verifiers and (known := await self._known(reference, target, platform)):
            repository.remember(target)
            on_resolved(target, ())
            return known
        top, top_data = await repository.manifest(target or reference.target)
        await self.verify(repository, top)
        chosen, data, document = await repository.platform_manifest(top, top_data, platform, self._images.foreign)
        digest = chosen.digest
        async with self._images.lease([digest, document.config.digest, *(layer.digest for layer in document.layers)]):
            limit = asyncio.Semaphore(_PARALLEL_BLOBS)
            await self._blob(repository, document.config, limit)
            config = parse_config(self._content.read(document.config.digest), len(document.layers))
            self._images.check_platform(config)
            on_resolved(top.digest, document.layers)
            async with self._images.lease(chain_ids(config.diff_ids)):
                async with asyncio.TaskGroup() as group:
                    for blob in {layer.digest: layer for layer in document.layers}.values():
                        group.create_task(self._blob(repository, blob, limit), name=f"fetch {blob.digest}")
                    group.create_task(self._unpack_early(document, config), name="unpack")
                await self._images.unpack_layers(document, config)
                self._content.put(data, digest)
                self._content.put(top_data, top.digest)
                repository.remember(top.digest)
                return self._images.add(digest, [str(reference), str(reference.with_digest(top.digest))])

    async def _known(self, reference: Reference, digest: str, platform: Platform) -> Image | None:
        """Return the local image if it already matches the registry's digest, and no other variant may be meant."""
        known = self._images.find(str(reference.with_digest(digest)))
        if known is None or not self._images.is_whole(known):
            return None
        has_several = sum(str(reference.with_digest(digest)) in image.digests for image in self._images.all()) > 1
        config = self._images.config(known)
        is_variant = config.architecture == "amd64" and config.variant not in ("", "v1")
        if platform != self._host or has_several or is_variant:
            return None
        async with self._images.lease():
            await self._images.unpack(known)
            return self._images.add(known.manifest, [str(reference)])

    async def _unpack_early(self, manifest: Manifest, config: ImageConfig) -> None:
        try:
            await self._images.unpack_layers(manifest, config, is_arriving=True)
        except ImageError as problem:  # a mirror may have sent wrong bytes, and the next server send the right ones
            logger.info("layers are unpacked again once they are verified: %s", problem)

    async def _blob(self, repository: Repository, blob: Descriptor, limit: asyncio.Semaphore) -> None:
        async with limit:
            await self.download(repository, blob)
