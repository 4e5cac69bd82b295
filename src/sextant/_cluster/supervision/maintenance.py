"""The supervisor's periodic maintenance: the reserved disk space, the systems' logs and merged kubeconfigs."""

import asyncio
import logging
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.reserve import DiskReserve, is_full
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every

RESERVE_SECONDS = 5.0
"""The interval between checks of the disk reserve, the ballast files that are deleted when the disk is full.

It gives the node time to evict a pod that would otherwise fill the next freed space too.
"""
LOG_SECONDS = 10.0
_FIRST_RENEWAL_SECONDS = 60.0
_RENEWAL_SECONDS = 3600.0
MAX_LOG_BYTES = 10 << 20

logger = logging.getLogger("sextant.supervisor")


async def keep_reserve(layout: Layout, clock: Clock) -> None:
    reserve = DiskReserve(layout)

    def look() -> None:
        if not is_full(layout.root):
            reserve.refill()
        elif reserve.release(keep=1):  # the last piece is for ``up`` and ``down``
            logger.warning("the disk of %s is full: a part of the reserve is given up", layout.root)

    await _repeat_in_thread(look, RESERVE_SECONDS, "disk reserve", clock, "the disk reserve was not kept")


async def keep_logs_short(files: list[Path], clock: Clock) -> None:
    def look() -> None:
        for file in files:
            rotate_log(file)

    await _repeat_in_thread(look, LOG_SECONDS, "log rotation", clock, "logs were not rotated")


async def keep_merged_kubeconfigs(layout: Layout, clock: Clock) -> None:
    def look() -> None:
        from sextant._cluster.merged_kubeconfigs import renew_merged

        renew_merged(layout)

    await clock.sleep(_FIRST_RENEWAL_SECONDS)
    await _repeat_in_thread(look, _RENEWAL_SECONDS, "merged kubeconfigs", clock, "merged kubeconfigs were not renewed")


def rotate_log(file: Path, max_bytes: int = MAX_LOG_BYTES) -> None:
    """Rotate a log that has reached ``max_bytes``: copy its end to ``NAME.1`` and truncate it.

    As with logrotate's ``copytruncate``, the writer keeps its descriptor, so it can outlive the supervisor. Lines
    written during the copy may be lost.
    """
    if not file.exists() or (size := file.stat().st_size) < max_bytes:
        return
    try:
        with file.open("rb") as source, file.with_name(f"{file.name}.1").open("wb") as target:
            source.seek(max(0, size - 2 * max_bytes))
            shutil.copyfileobj(source, target)
    finally:  # also on a full disk
        os.truncate(file, 0)


async def _repeat_in_thread(work: Callable[[], None], seconds: float, name: str, clock: Clock, complaint: str) -> None:
    async for attempt in every(seconds, name, clock, logger, first_after=0, complaint=complaint):
        with attempt:
            await asyncio.to_thread(work)
