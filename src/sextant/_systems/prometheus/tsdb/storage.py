"""The TSDB component: ingestion, queries and background maintenance."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from secrets import token_hex
from typing import Final

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import LockFile, make_dir
from sextant._shared.foundation.memory import trim_heap
from sextant._shared.promlib.model.batch import Exemplar, Metadata, TargetSink
from sextant._shared.promlib.model.labels import Labels, Matcher
from sextant._systems.prometheus.model.keyed import Appendable, AppendOutcome, KeyedSamples
from sextant._systems.prometheus.tsdb.appender import append_batch
from sextant._systems.prometheus.tsdb.compaction import Compactor
from sextant._systems.prometheus.tsdb.core.cardinality import Cardinality, cardinality
from sextant._systems.prometheus.tsdb.core.errors import Corruption, StoppedError
from sextant._systems.prometheus.tsdb.core.options import Options
from sextant._systems.prometheus.tsdb.core.querier import Querier
from sextant._systems.prometheus.tsdb.core.series_set import Source
from sextant._systems.prometheus.tsdb.disk.meta import BlockMeta
from sextant._systems.prometheus.tsdb.head.exemplars import Exemplars
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._systems.prometheus.tsdb.head.last_timestamps import LastSampleLookup
from sextant._systems.prometheus.tsdb.prometheus.migration import (
    ASIDE,
    THANOS_SHIPPER,
    has_prometheus_log,
    prometheus_blocks,
)
from sextant._systems.prometheus.tsdb.scrape_appender import ScrapeAppender
from sextant._systems.prometheus.tsdb.snapshots import UNFINISHED, convert_snapshot, remove_unfinished
from sextant._systems.prometheus.tsdb.stats import StorageStats
from sextant._systems.prometheus.tsdb.writer import Writer

SYNC_SECONDS: Final = 0.5
"""The longest time between writing a sample to the WAL and syncing it to disk."""
MAINTENANCE_SECONDS: Final = 5.0
START_SECONDS: Final = 10.0
"""The interval between progress reports while startup replays the WAL or imports Prometheus' data."""

MAX_DAMAGES: Final = 1000
"""Maximum number of corruption reports kept. Further ones are only logged."""


class Storage(Querier, Appendable):
    """The TSDB. Implements ``promlib.model.batch.Sink``, ``Appendable`` and ``Queryable``.

    Samples are written on the event loop's thread; queries may come from any thread.
    """

    def __init__(self, directory: Path, options: Options | None = None) -> None:
        self.directory = directory
        self.options = options or Options()
        self.exemplars = Exemplars(self.options.max_exemplars)
        self.damages: list[Corruption] = []
        """Corrupt regions that were found. All other data is served."""
        last_samples = LastSampleLookup(lambda since: self.sources(since, self._writer.newest))
        self._writer = Writer(self.options, self.exemplars, last_samples)
        self._compactor = Compactor(directory, self.options, self._writer, self._report)
        self._lock = LockFile(directory / "lock")
        self._logger = logging.getLogger("sextant.metrics.tsdb.storage")
        self._replayed = asyncio.Event()
        self._is_open = False
        self._has_imported = False
        self._logs_found = self._logs_read = 0
        self._last_failure = ""
        self._failed_compactions = 0
        self._clean_start = -1

    # the component

    async def start(self, host: Host) -> None:
        self._logger = host.logger
        make_dir(self.directory)
        if self.options.has_lock_file:
            lock = self.directory / "lock"
            self._clean_start = int(not lock.exists() or not lock.stat().st_size)  # releasing the lock empties it
            self._lock.acquire("metrics storage")
        try:
            await asyncio.to_thread(remove_unfinished, self.directory / "snapshots")
            wal_paths = await self._compactor.open(host.clock)
        except BaseException:
            self._lock.release()
            raise
        self._is_open = True
        host.spawn(self._replay(wal_paths, host), name="replay of the log")
        host.spawn(self._sync_loop(host), name="log of samples")
        host.spawn(self._maintenance_loop(host), name="block maintenance")
        while not self._replayed.is_set():
            try:
                await asyncio.wait_for(self._replayed.wait(), START_SECONDS)
            except TimeoutError:
                text = "not ready yet: %d of %d WAL segments and blocks are read%s"
                failure = self._last_failure and f"; the last failure, which is retried: {self._last_failure}"
                self._logger.info(text, *self.replay_progress, failure)
        host.report(Status.READY)

    async def stop(self) -> None:
        if self._is_open:
            self._is_open = False
            await self._compactor.close()
        self._lock.release()

    async def replayed(self) -> None:
        """Wait until WAL replay has finished."""
        await self._replayed.wait()

    @property
    def replay_progress(self) -> tuple[int, int]:
        """How many WAL segments and Prometheus blocks startup has read, and how many it has found so far."""
        importer = self._compactor.importer
        total = max(1, self._logs_found + importer.total)
        return total if self._replayed.is_set() else self._logs_read + importer.done, total

    async def _replay(self, logs: Sequence[Path], host: Host) -> None:
        self._logs_found = len(logs)
        exemplars, checkpoint_metadata = self._compactor.load_checkpoint()
        metadata: dict[str, Metadata] = {}
        # Newest first, as recent samples are queried most.
        for path in reversed(logs):
            replayed = await self._compactor.replay(path)
            self._logs_read += 1
            exemplars += replayed.exemplars
            metadata = replayed.metadata | metadata
        self._restore(exemplars, checkpoint_metadata | metadata)
        is_importing = self._announce_import()
        await self._run_step(self._import_prometheus)
        while self._is_open and not self._has_imported:
            await host.clock.sleep(MAINTENANCE_SECONDS)
            await self._run_step(self._import_prometheus)
        if is_importing and self._has_imported:
            aside = self.directory / ASIDE
            if self.damages:
                self._logger.warning("Prometheus' data is converted, apart from the damage above; keep %s", aside)
            else:
                self._logger.info("Prometheus' data is converted; %s may be deleted", aside)
        self._replayed.set()

    def _announce_import(self) -> bool:
        """Log what will happen to Prometheus' files in the directory, and return whether there are any."""
        if not prometheus_blocks(self.directory) and not has_prometheus_log(self.directory):
            return False
        self._logger.info(
            "converting Prometheus' data to a format that Prometheus cannot read; converted files move to %s, "
            "where they may be deleted at any time to make room, unless they are reported as damaged",
            self.directory / ASIDE,
        )
        if (self.directory / THANOS_SHIPPER).exists():
            self._logger.warning(
                "%s shows that a Thanos sidecar uploads from this directory: it will find no more blocks; "
                "use remote write, or upload snapshots with format=prometheus",
                self.directory / THANOS_SHIPPER,
            )
        return True

    async def _import_prometheus(self) -> None:
        """Import Prometheus' data from the directory, if there is any."""
        if self._is_open:
            self._restore(*await self._compactor.take_over())
            self._has_imported = True

    def _restore(self, exemplars: Sequence[tuple[Labels, Exemplar]], metadata: Mapping[str, Metadata]) -> None:
        distinct = dict.fromkeys(exemplars)  # the checkpoint also has the first exemplars of the next WAL file
        self.exemplars.add(sorted(distinct, key=lambda entry: entry[1].time))
        for metric, metric_metadata in metadata.items():
            self._writer.metadata.setdefault(metric, metric_metadata)

    async def _sync_loop(self, host: Host) -> None:
        async for attempt in every(
            SYNC_SECONDS,
            "WAL sync",
            host.clock,
            self._logger,
            complaint="samples may not be durable",
            level=logging.ERROR,
        ):
            if not self._is_open:
                return
            # A failure marks the WAL as broken, so the next maintenance flushes the head to a block.
            with attempt:
                log = self._writer.log
                if log is not None and not log.is_broken:
                    await asyncio.to_thread(log.sync)

    async def _maintenance_loop(self, host: Host) -> None:
        await self._replayed.wait()
        problem = ""
        # A full disk is handled by each step. After any other error the head and the blocks may disagree, and only a
        # restart, which replays the WAL, mends that.
        async for attempt in every(
            MAINTENANCE_SECONDS, "TSDB maintenance", host.clock, self._logger, first_after=0, fatal=Exception
        ):
            if not self._is_open:
                return
            with attempt:
                ulids = self._block_ulids()
                await self._run_step(self._follow_clock)
                await self._run_step(self._compactor.run_once)
                self.selections.expire([*self._heads(), *self._compactor.blocks.all], host.clock.monotonic())
                if self._block_ulids() != ulids:  # a head, or the buffers of a compaction, have been freed
                    await asyncio.to_thread(trim_heap)
                if self.problem != problem:
                    problem = self.problem
                    host.report(Status.DEGRADED if problem else Status.READY, problem)

    def _block_ulids(self) -> list[str]:
        return [block.meta.ulid for block in self._compactor.blocks.all]

    async def _follow_clock(self) -> None:
        if await self._compactor.follow_clock():
            self._logger.warning("the clock is behind the newest sample: new samples may interleave with stored ones")

    async def _run_step(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run a maintenance step that is retried later on failure, such as a full disk.

        Repeated errors are logged once.
        """
        try:
            await work()
        except StoppedError:
            return
        except OSError as exc:
            self._failed_compactions += 1
            if str(exc) != self._last_failure:
                self._logger.error("%s: %s", self.directory, exc)  # noqa: TRY400 - a traceback adds nothing
            self._last_failure = str(exc)

    def _report(self, damage: Corruption) -> None:
        if len(self.damages) < MAX_DAMAGES:
            self.damages.append(damage)
        self._logger.warning("damaged: %s", damage)

    @property
    def problem(self) -> str:
        """The error that currently prevents ingestion or flushing, or an empty string."""
        return self._writer.problem or self._compactor.problem

    # writing

    def target(self, labels: Labels) -> TargetSink:
        return ScrapeAppender(self._writer, labels)

    def append_batch(self, samples: KeyedSamples) -> AppendOutcome:
        return append_batch(self._writer, samples)

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        self._writer.set_metadata(metric, metadata)

    # reading

    def select_exemplars(
        self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int
    ) -> list[tuple[Labels, list[Exemplar]]]:
        return self.exemplars.select(matcher_sets, start, end)

    def metadata(self) -> dict[str, Metadata]:
        """Return metric metadata by metric name."""
        return dict(self._writer.metadata)

    def sources(self, start: int, end: int) -> list[Source]:
        sources: list[Source] = [*self._heads(), *self._compactor.blocks.all]
        return [source for source in sources if source.first_time <= end and source.last_time >= start]

    # status

    def blocks(self) -> list[BlockMeta]:
        """Return the metadata of all blocks, in time order."""
        return sorted((block.meta for block in self._compactor.blocks.all), key=lambda meta: (meta.start, meta.ulid))

    def complete_since(self) -> int:
        """Return the time from which remote read is not needed: two block durations after the oldest sample."""
        sources: list[Source] = [*self._heads(), *self._compactor.blocks.all]
        return min(source.first_time for source in sources) + 2 * self.options.min_block_duration

    def cardinality(self, limit: int = 10) -> Cardinality:
        """Return cardinality statistics for the series in memory, with up to ``limit`` items in each top list."""
        largest = max(self._heads(), key=lambda head: head.index.count)
        return cardinality(largest.index.shapes(), largest.symbols, limit)

    def stats(self) -> StorageStats:
        heads = self._heads()
        times = [time for head in heads if not head.is_empty for time in (head.first_time, head.last_time)]
        blocks = self._compactor.blocks
        return StorageStats(
            series=max(head.index.count for head in heads),
            head_chunks=sum(len(head.column_blocks) + len(head.loose.times()) for head in heads),
            first_time=min(times, default=0),
            last_time=max(times, default=0),
            oldest_time=min([*times, *(block.first_time for block in blocks.all)], default=0),
            samples=self._writer.accepted,
            refused=dict(self._writer.refused),
            exemplars=len(self.exemplars),
            log_bytes=self._writer.log.size if self._writer.log else 0,
            blocks=len(blocks.all),
            block_bytes=blocks.size,
            is_replaying=not self._replayed.is_set(),
            refused_in_scrapes=dict(self._writer.refused_in_scrapes),
            failed_compactions=self._failed_compactions,
            created_series=self._writer.created_series,
            clean_start=self._clean_start,
            log_segment=int(self._writer.log.path.stem) if self._writer.log else 0,
        )

    def _heads(self) -> list[Head]:
        return [self._writer.head, *(sealed.head for sealed in self._compactor.older)]

    # administration

    def configure(self, options: Options) -> None:
        """Apply new TSDB options while running. A change of ``has_lock_file`` has no effect."""
        self.options = self._writer.options = options
        self._compactor.configure(options)
        self.exemplars.resize(options.max_exemplars)

    async def write_blocks(self) -> None:
        """Write all samples in memory to blocks."""
        await self._replayed.wait()
        await self._compactor.run_once(is_forced=True)

    async def delete(self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int) -> None:
        """Delete the samples from ``start`` to ``end`` inclusive of the series that match any matcher set."""
        await self._replayed.wait()

        def delete() -> None:
            head = self._writer.head
            for matchers in matcher_sets:
                refs = head.select(matchers)
                if len(refs):
                    self._writer.delete(refs, start, end)
                for block in self._compactor.blocks.all:
                    if block.first_time <= end and block.last_time >= start and len(refs := block.select(matchers)):
                        block.delete(refs, start, end)

        await self._compactor.delete(delete)

    async def clean_tombstones(self) -> None:
        """Rewrite blocks to free the space of deleted samples."""
        await self._compactor.clean()

    async def snapshot(self, *, has_head: bool = True, as_prometheus: bool = False) -> str:
        """Create a TSDB snapshot in a new directory under ``snapshots``, and return its name.

        With ``has_head``, the head is flushed first, so that its samples are included. With ``as_prometheus``, the
        blocks are rewritten in Prometheus' format instead of being hard-linked.
        """
        if has_head:
            await self.write_blocks()
        now = datetime.now(UTC)
        target = self.directory / "snapshots" / f"{now:%Y%m%dT%H%M%SZ}-{token_hex(8)}"
        linked = target.with_suffix(UNFINISHED) if as_prometheus else target
        await self._compactor.snapshot(linked)
        if as_prometheus:
            await asyncio.to_thread(convert_snapshot, linked, target, int(now.timestamp() * 1000))
        return target.name
