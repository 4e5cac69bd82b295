"""Compaction of the store's history: watches and continue tokens reach back between five and ten minutes.

Upstream counterpart: apiserver/pkg/storage/etcd3/compact.go. Several servers on one store may all compact; the result
is the same.
"""

import logging

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._systems.etcd.engine import CompactedError, Engine

logger = logging.getLogger("sextant.apiserver.persistence.compaction")


async def compact_regularly(engine: Engine, clock: Clock, interval_seconds: float) -> None:
    """Compact the store periodically, each time up to the revision it had one interval earlier.

    Runs until cancelled.
    """
    previous = 0
    async for attempt in every(interval_seconds, "compaction", clock, logger, first_after=0):
        with attempt:
            revision = previous
            previous = (await engine.status()).revision
            try:
                if revision:
                    await engine.compact(revision)
            except CompactedError:
                logger.debug("history up to revision %d was compacted already", revision)
