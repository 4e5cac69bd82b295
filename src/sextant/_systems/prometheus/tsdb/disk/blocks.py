"""The block directory: loading, flushing, compaction and retention. Runs in worker threads."""

import logging
import math
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError, StoppedError
from sextant._systems.prometheus.tsdb.core.options import DAY, Options
from sextant._systems.prometheus.tsdb.disk.block import Block
from sextant._systems.prometheus.tsdb.disk.blockwriter import UNFINISHED, remove_block, write_block
from sextant._systems.prometheus.tsdb.disk.meta import Compaction
from sextant._systems.prometheus.tsdb.disk.ulids import ULID, new_ulid
from sextant._systems.prometheus.tsdb.head.head import Head

MAX_LATE_BLOCKS: Final = 8
"""Number of small blocks that may overlap a large one before they are compacted with it."""
LONGEST_GAP: Final = DAY
"""A longer time without samples may be a jump of the clock."""

_logger: Final = logging.getLogger("sextant.metrics.tsdb.disk.blocks")


class Blocks:
    """The blocks of a TSDB. One thread at a time may change them; any thread may read ``all``."""

    def __init__(self, directory: Path, options: Options, report: Callable[[Corruption], None]) -> None:
        self.directory = directory
        self.all: tuple[Block, ...] = ()
        """The loaded blocks, newest first."""
        self.is_stopping = False
        """Set to abort the block being written. It is written again after the next start."""
        self._options = options
        self._report = report

    def configure(self, options: Options) -> None:
        self._options = options

    def open(self) -> None:
        """Load the existing blocks. A corrupt block is reported and left in place."""
        make_dir(self.directory)
        loaded = []
        for path in sorted(self.directory.iterdir(), reverse=True):
            if path.name.endswith(UNFINISHED):
                remove_block(path)
            elif ULID.fullmatch(path.name):
                try:
                    loaded.append(Block(path, self._report))
                except (CorruptionError, OSError, ValueError) as exc:
                    self._report(Corruption(str(path), 0, 0, f"the block is left out: {exc}"))
        replaced = {parent for block in loaded for parent in block.meta.compaction.parents}
        self.all = tuple(block for block in loaded if block.meta.ulid not in replaced)
        for block in loaded:
            if block.meta.ulid in replaced:
                remove_block(block.directory)

    @property
    def size(self) -> int:
        return sum(block.size for block in self.all)

    @property
    def last_time(self) -> int | None:
        return max((block.last_time for block in self.all), default=None)

    def range_for(self, duration: int) -> int:
        """Return the shortest block duration that is at least ``duration``, or else the longest."""
        spans = self._options.block_ranges()
        return next((span for span in spans if span >= duration), spans[-1])

    def remove(self, blocks: Sequence[Block]) -> None:
        """Unload the blocks and delete their files."""
        self.all = tuple(block for block in self.all if block not in blocks)
        for block in blocks:
            remove_block(block.directory)

    def write_head(self, head: Head, now: int, duration: int = 0, level: int | None = None) -> None:
        """Flush a sealed head to disk, as one block per time range.

        The ranges have the shortest block duration that is at least ``duration``. ``now`` is the creation time in the
        blocks' ULIDs. ``level`` overrides the compression level.
        """
        if head.is_empty:
            return
        span = self.range_for(duration)
        written = []
        try:
            for start in head.spans(span):
                directory = self.directory / new_ulid(now)
                if (
                    write_block(directory, [head], start, start + span, Compaction(), self._raise_if_stopping, level)
                    is not None
                ):
                    written.append(Block(directory, self._report))
        except OSError, StoppedError:
            # the next attempt writes all spans again
            for block in written:
                remove_block(block.directory)
            raise
        self.all = (*written, *self.all)

    def compact(self, now: int, newest: int) -> bool:
        """Compact the blocks of one time range. Return whether there was anything to compact.

        Only ranges that end by ``newest``, the latest sample timestamp, are considered. ``now`` is the creation time in
        the new block's ULID.
        """
        for span in reversed(self._options.block_ranges()):
            groups: dict[int, list[Block]] = {}
            for block in self.all:
                start = block.first_time // span * span
                if block.last_time < start + span <= newest:
                    groups.setdefault(start, []).append(block)
            for start, group in sorted(groups.items()):
                if _is_worth_compacting(group):
                    self.replace(group, start, start + span, now)
                    return True
        return False

    def replace(self, group: Sequence[Block], start: int, end: int, now: int) -> None:
        """Compact the blocks in ``group`` (newest first) into one block for [``start``, ``end``), applying tombstones.

        ``now`` is the creation time in the new block's ULID.
        """
        directory = self.directory / new_ulid(now)
        sources = {source for block in group for source in (*block.meta.compaction.sources,)}
        level = max(block.meta.compaction.level for block in group) + 1
        compaction = Compaction(level, sorted(sources), [block.meta.ulid for block in group])
        meta = write_block(directory, group, start, end, compaction, self._raise_if_stopping)
        index = self.all.index(group[0])
        blocks = [*self.all[:index], *([Block(directory, self._report)] if meta else ()), *self.all[index:]]
        self.all = tuple(block for block in blocks if block not in group)
        for block in group:
            remove_block(block.directory)

    def _raise_if_stopping(self) -> None:
        if self.is_stopping:
            raise StoppedError("the storage stops")

    def clean(self, now: int) -> None:
        """Rewrite the blocks that have tombstones, without the deleted samples.

        ``now`` is the time for the new ULIDs.
        """
        for block in self.all:
            if block.deletions:
                self.replace([block], block.first_time, block.last_time + 1, now)

    def retire(self, newest: int, other_bytes: int, *, counts_gaps: bool = True) -> None:
        """Apply retention: delete blocks past the retention time, then the oldest ones over the retention size.

        Age is measured from the timestamp ``newest``. ``other_bytes``, the size of the WAL, counts towards the
        retention size. Without ``counts_gaps``, a long time without samples does not age the blocks before it, since it
        may be a jump of the clock.
        """
        options = self._options
        expired = []
        if options.retention_time > 0:
            longest_gap = math.inf if counts_gaps else min(LONGEST_GAP, options.retention_time // 2)
            expired = [block for block, age in _ages(self.all, newest, longest_gap) if age > options.retention_time]
        limit = self._max_bytes()
        if limit > 0:
            remaining = sorted((block for block in self.all if block not in expired), key=lambda block: block.last_time)
            size = other_bytes + sum(block.size for block in remaining)
            while remaining and size > limit:
                size -= remaining[0].size
                expired.append(remaining.pop(0))
        for block in expired:
            _logger.info("deleting block %s: it is beyond the retention", block.meta.ulid)
        self.remove(expired)

    def _max_bytes(self) -> int:
        """Return the retention size in bytes, or 0 for unlimited. A percentage overrides the size."""
        if self._options.retention_percentage > 0:
            return int(shutil.disk_usage(self.directory).total * self._options.retention_percentage / 100)
        return self._options.retention_size

    def link(self, target: Path) -> None:
        """Hard-link all blocks into ``target``, or copy them if the file system does not allow it."""
        make_dir(target)
        for block in self.all:
            make_dir(target / block.meta.ulid)
            for path in block.directory.iterdir():
                copy = target / block.meta.ulid / path.name
                try:
                    os.link(path, copy)
                except OSError:
                    shutil.copy2(path, copy)
            fsync_dir(target / block.meta.ulid)
        fsync_dir(target)


def _ages(blocks: Sequence[Block], newest: int, longest_gap: float) -> Iterator[tuple[Block, int]]:
    """Yield each block with the time from its end to ``newest``, less the gaps that exceed ``longest_gap``."""
    covered_from, skipped = newest, 0
    for block in sorted(blocks, key=lambda block: block.last_time, reverse=True):
        if (gap := covered_from - block.last_time) > longest_gap:
            skipped += gap
        covered_from = min(covered_from, block.first_time)
        yield block, newest - block.last_time - skipped


def _is_worth_compacting(group: Sequence[Block]) -> bool:
    """Whether compacting the blocks in ``group`` into one is worth its cost.

    It is if they are many, or if the others add at least a quarter to the size of the largest. This keeps a large block
    from being rewritten for every late sample.
    """
    if len(group) < 2:
        return False
    largest = max(block.size for block in group)
    return len(group) > MAX_LATE_BLOCKS or sum(block.size for block in group) >= largest + largest // 4
