"""The engine's build cache, which clients see and prune as one record."""

import asyncio

from sextant._shared.foundation.files.trees import remove_tree, tree_usage
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.remote.access import Access
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.times import format_time

PRUNE_FILTERS = ("until", "label", "label!")


def open_cache(daemon: Daemon) -> BuildCache:
    """Return the engine's own build cache. Without root, that of ``sextant image build`` has other user IDs."""
    root = daemon.directory / "build-cache"
    return BuildCache(root, daemon.context.config.image_root, Access(clock=daemon.clock), lambda _: None)


def _last_change(cache: BuildCache) -> int:
    return max(path.stat().st_mtime_ns for path in (cache.root, *cache.root.iterdir()))


async def cache_usage(daemon: Daemon) -> list[JSONObject]:
    cache = open_cache(daemon)
    if not cache.root.exists():
        return []
    async with cache.locked(is_shared=True):
        size, _ = await asyncio.to_thread(tree_usage, cache.root)
        changed = format_time(_last_change(cache))
    return [{"ID": "sextant", "Type": "regular", "Size": size, "CreatedAt": changed, "LastUsedAt": changed}]


async def prune_cache(daemon: Daemon, filters: Filters, kept_bytes: int) -> int:
    """Delete the build cache if it is larger than ``kept_bytes``, once no build runs. Return the freed bytes."""
    cache = open_cache(daemon)
    until = filters.until(daemon.now())
    if not cache.root.exists() or not filters.matches_labels({}):
        return 0
    async with cache.locked():
        size, _ = await asyncio.to_thread(tree_usage, cache.root)
        if size <= kept_bytes or (until is not None and _last_change(cache) > until):
            return 0
        await asyncio.to_thread(remove_tree, cache.root)
    return size
