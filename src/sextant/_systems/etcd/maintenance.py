"""The store's background tasks: lease expiry, segment compaction, progress notifications and auto-compaction."""

import asyncio
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.backoff import Backoff
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import guard
from sextant._systems.etcd.engine import CompactedError

LEASE_TICK_SECONDS = 0.5
LEASES_PER_TICK = 500
# a tick this late means that the process stood still, and its clients could not renew
PAUSE_SECONDS = 1.0
CHECKPOINT_SECONDS = 0.25
# how often a compaction by revisions looks, and how many samples a compaction by time takes of its period
REVISION_TICK_SECONDS = 300.0
SAMPLES = 10


@dataclass(frozen=True, slots=True)
class AutoCompaction:
    """Auto-compaction retention: the last ``seconds`` or the last ``revisions`` of history. 0 disables either."""

    seconds: float = 0.0
    revisions: int = 0


class MaintainedEngine(Protocol):
    """The engine methods that the background tasks need."""

    @property
    def clock(self) -> Clock: ...

    @property
    def progress_seconds(self) -> float: ...

    @property
    def auto_compaction(self) -> AutoCompaction | None: ...

    @property
    def is_open(self) -> bool: ...

    @property
    def revision(self) -> int: ...

    async def leases_granted(self) -> None:
        """Wait until at least one lease exists."""
        ...

    async def written(self) -> None:
        """Wait until the store has been written to since this method last returned."""
        ...

    def extend_leases(self, seconds: float) -> None: ...

    def expire_leases(self, now: float, limit: int) -> Sequence[asyncio.Future[None]]: ...

    async def checkpoint(self) -> None: ...

    def tick_progress(self) -> None: ...

    async def compact(self, revision: int, *, physical: bool = False) -> None: ...


class BackgroundTasks:
    """The background tasks of one engine, run in its host's task group."""

    def __init__(self, engine: MaintainedEngine, host: Host) -> None:
        self._engine = engine
        self._host = host
        self._clock = engine.clock

    def start(self) -> None:
        self._host.spawn(self._expire_leases(), name="leases")
        checkpoints = guard("checkpoints", self._keep_checkpointing, self._clock, Backoff(), self._host.logger)
        self._host.spawn(checkpoints, name="checkpoints")
        self._host.spawn(self._keep_telling_progress(), name="progress")
        kept = self._engine.auto_compaction
        if kept is not None and kept.seconds:
            self._host.spawn(self._compact_by_time(kept.seconds), name="compaction")
        elif kept is not None and kept.revisions:
            self._host.spawn(self._compact_by_revisions(kept.revisions), name="compaction")

    async def _expire_leases(self) -> None:
        # a failure is the log's: told to everybody, and the leases are read again with it
        revocations: Sequence[asyncio.Future[None]] = ()
        await self._engine.leases_granted()
        before = self._clock.monotonic()
        # An exception here can leave a lease half revoked in memory, so it stops the store. A start reads the log.
        async for attempt in every(LEASE_TICK_SECONDS, "lease expiry", self._clock, self._host.logger, fatal=Exception):
            with attempt:
                now = self._clock.monotonic()
                late = now - before - LEASE_TICK_SECONDS
                if late > PAUSE_SECONDS:
                    self._host.logger.warning("stood still, extending leases", extra={"seconds": round(late, 3)})
                    self._engine.extend_leases(late)
                # looked at, not waited for: a pause must be noticed while the disk takes its time, too
                if all(revocation.done() for revocation in revocations):
                    revocations = self._engine.expire_leases(now, LEASES_PER_TICK)
            await self._engine.leases_granted()
            before = self._clock.monotonic()

    async def _keep_checkpointing(self) -> None:
        while True:
            await self._engine.written()
            if not self._engine.is_open:
                return
            await self._engine.checkpoint()
            await self._clock.sleep(CHECKPOINT_SECONDS)

    async def _keep_telling_progress(self) -> None:
        async for attempt in every(
            lambda: self._engine.progress_seconds, "watch progress", self._clock, self._host.logger
        ):
            with attempt:
                self._engine.tick_progress()

    async def _compact_by_time(self, seconds: float) -> None:
        samples: deque[int] = deque()
        async for attempt in every(
            seconds / SAMPLES,
            "periodic compaction",
            self._clock,
            self._host.logger,
            first_after=0,
            complaint="cannot compact",
        ):
            with attempt:
                samples.append(self._engine.revision)
                if len(samples) > SAMPLES:
                    await self._compact(samples.popleft())

    async def _compact_by_revisions(self, revisions: int) -> None:
        async for attempt in every(
            REVISION_TICK_SECONDS, "revision compaction", self._clock, self._host.logger, complaint="cannot compact"
        ):
            with attempt:
                await self._compact(self._engine.revision - revisions)

    async def _compact(self, revision: int) -> None:
        if revision <= 0:
            return
        try:
            await self._engine.compact(revision)
        except CompactedError:
            return  # by somebody else, or nothing was written since
