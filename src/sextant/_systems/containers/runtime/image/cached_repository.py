"""A repository that spares the registry: Docker Hub counts each GET of a manifest against a small allowance."""

import asyncio
import logging
from collections.abc import Sequence

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.images.blob_cache import CachedContentStore
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError, UnavailableError
from sextant._shared.images.oci.manifest import Descriptor, parse_manifest
from sextant._shared.images.oci.platform import Platform
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.remote.repository import Repository
from sextant._shared.images.remote.resolver import Registry

_PATIENCE_SECONDS = 10.0
"""How long a registry may take to resolve a name whose image the cache has."""

logger = logging.getLogger("sextant.runtime.transfer")


class CachedRepository(Repository):
    """Takes manifests from ``content``, or from its cache, if they are asked for by digest."""

    def __init__(self, reference: Reference, registries: Sequence[Registry], content: ContentStore) -> None:
        super().__init__(reference, registries)
        self._content = content

    async def manifest(self, target: str) -> tuple[Descriptor, bytes]:
        if target.startswith("sha256:") and (data := await asyncio.to_thread(self._content.find_manifest, target)):
            return Descriptor(parse_manifest(data).media_type, target, len(data)), data
        return await super().manifest(target)

    async def current_digest(self, platform: Platform, foreign: Sequence[Platform], clock: Clock) -> str:
        """Return ``claimed_digest``. If the registry is unavailable, return that of a wholly cached image instead.

        A registry that denies access, or says that there is no such image, is believed.
        """
        cached = await self._cached_digest(platform, foreign)
        try:
            async with timeout(clock, _PATIENCE_SECONDS if cached else None):
                return await self.claimed_digest()
        except (UnavailableError, TimeoutError) as problem:
            if not cached:
                raise
            reason = str(problem) or f"no answer within {_PATIENCE_SECONDS:g} s"
            logger.warning("%s is taken from the cache, and may be out of date: %s", self.reference, reason)
            return cached

    def remember(self, digest: str) -> None:
        """Note in the cache, if there is one, what the tag has resolved to."""
        if isinstance(self._content, CachedContentStore) and not self.reference.digest:
            self._content.remember_tag(str(self.reference), digest)

    async def _cached_digest(self, platform: Platform, foreign: Sequence[Platform]) -> str:
        """Return the reference's last known digest if the cache has all of that image, else ""."""
        content = self._content
        if not isinstance(content, CachedContentStore):
            return ""
        digest = self.reference.digest or content.tagged(str(self.reference))
        if not digest:
            return ""
        offline = CachedRepository(self.reference, (), content)
        try:
            top, data = await offline.manifest(digest)
            _, _, manifest = await offline.platform_manifest(top, data, platform, foreign)
        except UnavailableError, ImageError:  # a manifest has been trimmed, or none is for this platform
            return ""
        return digest if all(content.can_restore(blob.digest) for blob in (manifest.config, *manifest.layers)) else ""
