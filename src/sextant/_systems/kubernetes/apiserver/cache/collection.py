"""State shared by all served versions of a resource: its storage keys, watch cache and watchers."""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._systems.kubernetes.apiserver.cache.cacher import WatchCache
from sextant._systems.kubernetes.apiserver.cache.encodings import EncodingBudget
from sextant._systems.kubernetes.apiserver.cache.indexes import ListIndexes
from sextant._systems.kubernetes.apiserver.cache.watchers import WatchHub, WatchTimers
from sextant._systems.kubernetes.apiserver.persistence.backend import Backend
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject
from sextant._systems.kubernetes.apiserver.persistence.keyrange import ObjectStorage
from sextant._systems.kubernetes.apiserver.persistence.leases import LeasePool

if TYPE_CHECKING:
    from sextant._systems.kubernetes.apiserver.persistence.versionview import VersionView

type Spawn = Callable[[Coroutine[Any, Any, None], str], None]


class ResourceStorage:
    """The storage of one resource.

    Its cache starts at the first list or watch; objects expire after ``ttl_seconds``.
    """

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
        budget: EncodingBudget | None = None,
    ) -> None:
        self.clock = clock
        leases = LeasePool(engine, clock, ttl_seconds) if ttl_seconds else None
        self.objects = ObjectStorage(engine, prefix, leases)
        self.storage_version = storage_version
        self.views: list[VersionView] = []
        self._followed: set[VersionView] = set()
        self.cache = WatchCache(engine, prefix, clock, spawn, self._prepare, budget=budget)
        self.indexes = ListIndexes(self.cache, clock)
        self.hub = WatchHub(self.cache, clock, timers, spawn)

    @property
    def prefix(self) -> bytes:
        return self.objects.prefix

    def close(self) -> None:
        """Stop the watch cache and end all watches."""
        self.hub.on_reset()
        self.cache.close()

    async def follow(self, view: VersionView) -> None:
        """Keep all cached objects, current and future, converted to the API version of ``view``.

        Unwatched versions are not converted, so an unavailable conversion webhook does not block the storage version.
        """
        while view.is_converted and (
            missing := [obj for obj in self.cache.held() if view.api_version not in obj.views]
        ):
            await view.prepare(missing)
        self._followed.add(view)

    async def _prepare(self, items: list[StoredObject]) -> None:
        done: set[VersionView] = set()
        while due := {view for view in self.views if view in self._followed or not view.is_converted} - done:
            view = due.pop()
            try:
                await view.prepare(items)
            except StatusError:
                self._followed.discard(view)  # the cache starts again, and ends its watches
                raise
            done.add(view)
