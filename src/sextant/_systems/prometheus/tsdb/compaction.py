"""TSDB maintenance: flushes heads to blocks, compacts blocks, truncates the WAL and applies retention."""

import asyncio
import errno
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.linux.timesync import is_confirmed
from sextant._shared.promlib.model.batch import Exemplar, Metadata
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError
from sextant._systems.prometheus.tsdb.core.options import MINUTE, Options
from sextant._systems.prometheus.tsdb.disk.blocks import Blocks
from sextant._systems.prometheus.tsdb.head.head import NEVER, Head
from sextant._systems.prometheus.tsdb.prometheus.importer import Importer
from sextant._systems.prometheus.tsdb.wal import checkpoint
from sextant._systems.prometheus.tsdb.wal.log import TORN, WalWriter
from sextant._systems.prometheus.tsdb.wal.replay import ReplayResult, replay
from sextant._systems.prometheus.tsdb.writer import Writer

SPARE_PARTS: Final = 4
"""How many times the head is flushed within one block duration."""

CHURN_SERIES: Final = 100_000
"""The series churn threshold.

The head is flushed, which drops ended series, once its series count exceeds twice the initial count plus this number.
"""
SETTLED_SECONDS: Final = 120.0
"""Time after which every target is assumed to have been scraped into a new head."""
MAX_WAITING: Final = 4
"""Ingestion stops once this multiple of ``Options.head_bytes`` is waiting in memory for disk space."""


@dataclass(frozen=True, slots=True)
class SealedHead:
    """A head that no longer takes samples, and its WAL file, which is deleted once the head is flushed to blocks."""

    head: Head
    log: Path
    is_damaged: bool = False


class Compactor:
    """Runs flushing, compaction and retention in worker threads, one task at a time."""

    def __init__(self, directory: Path, options: Options, writer: Writer, report: Callable[[Corruption], None]) -> None:
        self.older: tuple[SealedHead, ...] = ()
        """Sealed heads, newest first. A head is removed only after its blocks are in ``blocks``."""
        self.blocks = Blocks(directory / "blocks", options, report)
        self.importer = Importer(directory, self.blocks, report, self._now)
        self.logs = directory / "log"
        self._checkpoint_path = directory / "keepsakes"
        self.problem = ""
        """The error that prevents flushing heads to blocks, or an empty string."""
        self._options = options
        self._writer = writer
        self._report = report
        self._maintenance_lock = asyncio.Lock()
        self._clock: Clock
        self._sealed_wals: list[WalWriter] = []
        self._churn_head: Head | None = None
        self._churn_head_since = 0.0
        self._initial_series = 0
        self._head_started_at = NEVER
        """The highest sample timestamp at the time the head was started, from which the head's age is measured.

        Late samples therefore do not make the head older.
        """

    def configure(self, options: Options) -> None:
        self._options = options
        self.blocks.configure(options)

    async def open(self, clock: Clock) -> list[Path]:
        """Open the blocks, start a new WAL file, and return the existing WAL files, oldest first."""
        self._clock = clock
        make_dir(self.logs)
        await asyncio.to_thread(self.blocks.open)
        wal_paths = sorted(path for path in self.logs.glob("*.log") if path.stem.isdecimal())
        self._wal_number = int(wal_paths[-1].stem) if wal_paths else 0
        if self.blocks.last_time is not None:
            self._writer.newest = max(self._writer.newest, self.blocks.last_time)
        self._begin_first_wal()
        return wal_paths

    def _begin_first_wal(self) -> None:
        """Start the first WAL file. On a full disk, samples are rejected instead, and ``run_once`` tries again."""
        try:
            self._writer.begin(self._next_wal_path())
        except OSError as exc:
            if exc.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            self._wal_number -= 1
            self._writer.refuse_until_begun(exc)
        else:
            fsync_dir(self.logs)

    def load_checkpoint(self) -> tuple[list[tuple[Labels, Exemplar]], dict[str, Metadata]]:
        try:
            return checkpoint.load(self._checkpoint_path)
        except CorruptionError as exc:
            self._report(Corruption(str(self._checkpoint_path), 0, self._checkpoint_path.stat().st_size, str(exc)))
            return [], {}

    async def replay(self, path: Path) -> ReplayResult:
        """Replay an existing WAL file into a head, and make that head queryable."""
        replayed = await asyncio.to_thread(replay, path)
        for damage in replayed.damages:
            self._report(damage)
        is_damaged = any(damage.reason != TORN for damage in replayed.damages)
        sealed = SealedHead(replayed.head, path, is_damaged)
        self.older = tuple(sorted((*self.older, sealed), key=lambda sealed_head: sealed_head.log.name, reverse=True))
        self._writer.newest = max(self._writer.newest, replayed.head.last_time)
        return replayed

    async def take_over(self) -> tuple[list[tuple[Labels, Exemplar]], dict[str, Metadata]]:
        """Import a Prometheus data directory as blocks, newest first, and move its files aside.

        Return the exemplars and the metric metadata found in its WAL.
        """
        async with self._maintenance_lock:
            await asyncio.to_thread(self.importer.run)
        if self.blocks.last_time is not None:
            self._writer.newest = max(self._writer.newest, self.blocks.last_time)
        imported = self.importer.exemplars, self.importer.metadata
        self.importer.exemplars, self.importer.metadata = [], {}
        return imported

    async def run_once(self, *, is_forced: bool = False) -> None:
        """Run the maintenance that is due. ``is_forced`` flushes the head regardless of its age."""
        async with self._maintenance_lock:
            newest = min(self._writer.newest, self._now())
            await self._apply_retention(newest)  # first, since it makes room
            if self._writer.log is None:
                self._begin_first_wal()
            if self._is_flush_due() or (is_forced and not self._writer.head.is_empty):
                self.turn()
                await asyncio.to_thread(fsync_dir, self.logs)
                await asyncio.to_thread(self._sync_sealed_wals)
            try:
                await self._flush_sealed_heads()
            finally:
                self._apply_backpressure()
            await asyncio.to_thread(self.importer.run_backfill, is_forced=is_forced)
            await self._apply_retention(newest)
            while newest != NEVER and await asyncio.to_thread(self.blocks.compact, self._now(), newest):
                pass

    async def _apply_retention(self, newest: int) -> None:
        wal_bytes = self._writer.log.size if self._writer.log else 0
        await asyncio.to_thread(self.blocks.retire, newest, wal_bytes, counts_gaps=is_confirmed(self._clock.now()))

    def turn(self) -> None:
        """Seal the head, and start a new head and WAL file."""
        log = self._writer.log
        if log is None:
            return
        previously_sealed = self.older
        # The head is listed as sealed before it is replaced, so that a concurrent query cannot miss it.
        self.older = (SealedHead(self._writer.head, log.path), *previously_sealed)
        try:
            self._writer.begin(self._next_wal_path())
        except OSError:
            self.older = previously_sealed
            raise
        self._sealed_wals.append(log)
        self._head_started_at = min(self._writer.newest, self._now())

    async def follow_clock(self) -> bool:
        """Resume ingestion at the clock's time if that was set back, and return whether it was.

        Samples with later timestamps are kept, as either time may be the wrong one. They are sealed in a head of their
        own, so they do not make new samples out of order.
        """
        async with self._maintenance_lock:
            if not 0 < self._options.max_ahead < self._writer.newest - (now := self._now()):
                return False
            self.turn()
            self._writer.newest = now
            await asyncio.to_thread(fsync_dir, self.logs)
            await asyncio.to_thread(self._sync_sealed_wals)
            return True

    def _sync_sealed_wals(self) -> None:
        """Sync the WAL files of sealed heads, since flushing those may be slow or fail for lack of space."""
        for log in self._sealed_wals:
            if not log.is_broken:
                log.sync()

    async def delete(self, delete: Callable[[], None]) -> None:
        """Run the callback ``delete``, which deletes samples, with exclusive access to the blocks.

        All sealed heads are flushed first, and no block is written meanwhile.
        """
        async with self._maintenance_lock:
            await self._flush_sealed_heads()
            delete()

    async def clean(self) -> None:
        async with self._maintenance_lock:
            await asyncio.to_thread(self.blocks.clean, self._now())

    async def snapshot(self, target: Path) -> None:
        async with self._maintenance_lock:
            await asyncio.to_thread(self.blocks.link, target / "blocks")

    async def close(self) -> None:
        """Abort running maintenance and sync the WAL."""
        self.blocks.is_stopping = True
        async with self._maintenance_lock:
            log = self._writer.log
            for wal in [*self._sealed_wals, *([log] if log else [])]:
                await asyncio.to_thread(wal.sync)
                wal.close()
            self._sealed_wals.clear()

    async def _flush_sealed_heads(self) -> None:
        """Flush all sealed heads to blocks, oldest first.

        Raises:
            OSError: writing failed; the heads stay in memory and in the WAL.

        """
        for sealed in reversed(self.older):
            try:
                await asyncio.to_thread(self.blocks.write_head, sealed.head, self._now())
            except OSError as exc:
                self.problem = f"the head cannot be written to a block: {exc}"
                raise
            self.problem = ""
            exemplars = await asyncio.to_thread(self._writer.exemplars.all)
            metadata = dict(self._writer.metadata)
            await asyncio.to_thread(checkpoint.save, self._checkpoint_path, exemplars, metadata)
            self.older = tuple(sealed_head for sealed_head in self.older if sealed_head is not sealed)
            self._drop_wal(sealed)

    def _drop_wal(self, sealed: SealedHead) -> None:
        for log in [wal for wal in self._sealed_wals if wal.path == sealed.log]:
            log.close()
            self._sealed_wals.remove(log)
        if sealed.is_damaged:
            sealed.log.replace(sealed.log.with_suffix(".damaged"))
        else:
            sealed.log.unlink()

    def _has_churned(self) -> bool:
        """Whether series churn is high: most of the head's series appeared after it was started."""
        head, now = self._writer.head, self._clock.monotonic()
        if head is not self._churn_head:
            self._churn_head, self._churn_head_since, self._initial_series = head, now, 0
        if now - self._churn_head_since < SETTLED_SECONDS:
            self._initial_series = head.index.count
        return head.index.count > 2 * self._initial_series + CHURN_SERIES

    def _is_flush_due(self) -> bool:
        head = self._writer.head
        span = self._options.min_block_duration // SPARE_PARTS
        log = self._writer.log
        return not head.is_empty and (
            head.size > self._options.head_bytes
            or head.last_time - max(head.first_time, self._head_started_at) >= max(span, MINUTE)
            or (log is not None and log.is_broken)
            or self._has_churned()
        )

    def _apply_backpressure(self) -> None:
        """Apply backpressure: stop ingestion while too much data is waiting to be flushed."""
        waiting = sum(sealed.head.size for sealed in self.older)
        self._writer.is_held = waiting > MAX_WAITING * self._options.head_bytes

    def _next_wal_path(self) -> Path:
        self._wal_number += 1
        return self.logs / f"{self._wal_number:08}.log"

    def _now(self) -> int:
        return int(self._clock.now() * 1000)
