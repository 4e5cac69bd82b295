"""What all served versions of one resource share: its keys in the store, its watch cache and its watchers."""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from sextant.apiserver.cache.cacher import WatchCache
from sextant.apiserver.cache.watchers import WatchHub, WatchTimers
from sextant.apiserver.persistence.backend import Backend
from sextant.apiserver.persistence.encoded import Stored
from sextant.apiserver.persistence.keyrange import ObjectStorage
from sextant.apiserver.persistence.leases import LeasePool
from sextant.foundation.clock import Clock

if TYPE_CHECKING:
    from sextant.apiserver.persistence.versionview import VersionView

Spawn = Callable[[Coroutine[Any, Any, None], str], None]


class KindStorage:
    """Created once per resource; costs nothing until somebody lists or watches. With ``ttl_seconds`` objects vanish by themselves."""

    def __init__(
        self,
        engine: Backend,
        prefix: bytes,
        storage_version: str,
        *,
        clock: Clock,
        timers: WatchTimers,
        spawn: Spawn,
        ttl_seconds: int = 0,
    ) -> None:
        leases = LeasePool(engine, clock, ttl_seconds) if ttl_seconds else None
        self.objects = ObjectStorage(engine, prefix, leases)
        self.storage_version = storage_version
        self.views: list[VersionView] = []
        self.cache = WatchCache(engine, prefix, clock, spawn, self._prepare)
        self.hub = WatchHub(self.cache, clock, timers, spawn)

    @property
    def prefix(self) -> bytes:
        return self.objects.prefix

    def close(self) -> None:
        """End the watch cache and everybody's watches."""
        self.hub.on_reset()
        self.cache.close()

    async def _prepare(self, items: list[Stored]) -> None:
        for view in self.views:
            await view.prepare(items)
