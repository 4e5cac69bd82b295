"""Background garbage collection of content and snapshots."""

import logging

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._systems.containers.runtime.image.store import ImageStore

# Longer than a kubelet's longest pause between two tries of a pull, which go on from what the last one has fetched.
INTERVAL_SECONDS = 1800.0

logger = logging.getLogger("sextant.runtime.gc")


class GarbageCollector:
    """Frees the leftovers of failed pulls, and the layers of removed images once no container uses them."""

    def __init__(self, images: ImageStore, clock: Clock) -> None:
        self._images = images
        self._clock = clock

    async def run(self) -> None:
        async for attempt in every(
            INTERVAL_SECONDS, "image garbage collection", self._clock, logger, complaint="garbage collection failed"
        ):
            with attempt:
                await self._images.collect_in_thread()
