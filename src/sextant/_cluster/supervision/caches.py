"""Freeing the build cache and the dependency cache before the node would evict pods for lack of disk space."""

import asyncio
import logging
import shutil
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.disk_floor import least_free_bytes
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every

_LOOK_SECONDS = 5.0
_PAUSE_SECONDS = 300.0

logger = logging.getLogger("sextant.supervisor")


async def free_caches_when_short(layout: Layout, clock: Clock) -> None:
    async for attempt in every(
        _LOOK_SECONDS,
        "freeing of caches",
        clock,
        logger,
        complaint="the caches were not freed",
        retry_after=_PAUSE_SECONDS + _LOOK_SECONDS,
    ):
        with attempt:
            await free_caches(layout, clock.now())


async def free_caches(layout: Layout, now: float) -> None:
    """Delete from the caches on the node's disk while that is near its eviction threshold."""
    builds = layout.build_cache / "v1"
    dependencies = layout.root / "registry" / "dependencies"
    if _shortage(layout, builds):
        from sextant._shared.images.building.size_limit import free_build_cache

        if await free_build_cache(builds, now):
            logger.warning("the disk of %s is nearly full: the build cache is deleted", layout.root)
    if shortage := _shortage(layout, dependencies):
        from sextant._shared.images.cache_limits import trim_dependencies

        if freed := await asyncio.to_thread(trim_dependencies, dependencies, now, to_free=shortage):
            logger.warning(
                "the disk of %s is nearly full: %d MiB of cached dependencies are deleted", layout.root, freed >> 20
            )


def _shortage(layout: Layout, cache: Path) -> int:
    if cache.is_symlink() or not cache.is_dir():
        return 0
    usage = shutil.disk_usage(cache)
    if usage.free > usage.total // 2:  # spares loading and reading the node's configuration
        return 0
    return max(least_free_bytes(layout, cache) - usage.free, 0)
