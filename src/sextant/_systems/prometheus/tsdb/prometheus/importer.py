"""Imports a Prometheus data directory into blocks, in bounded memory."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from sextant._shared.foundation.files.atomic import make_dir
from sextant._shared.promlib.model.batch import Exemplar, Metadata
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError, StoppedError
from sextant._systems.prometheus.tsdb.disk.block import Block
from sextant._systems.prometheus.tsdb.disk.blocks import Blocks
from sextant._systems.prometheus.tsdb.disk.meta import read_meta
from sextant._systems.prometheus.tsdb.disk.pages import PROVISIONAL_LEVEL
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._systems.prometheus.tsdb.prometheus.migration import (
    ASIDE,
    has_prometheus_log,
    incomplete_blocks,
    log_segments,
    prometheus_blocks,
    put_aside,
    put_log_aside,
    read_heads,
    read_log,
    replaced_blocks,
)

FAN_IN: Final = 32
"""How many imported blocks of one level and time range are compacted into one, which bounds the number of blocks."""


class Importer:
    """Converts Prometheus' WAL and blocks, and moves each aside once all of its samples are durable.

    After a crash, the import repeats only the WAL or block that it was reading; samples imported twice count once.
    """

    def __init__(
        self, directory: Path, blocks: Blocks, report: Callable[[Corruption], None], now: Callable[[], int]
    ) -> None:
        self.done = self.total = 0
        """The progress, in WAL segments and blocks."""
        self.exemplars: list[tuple[Labels, Exemplar]] = []
        self.metadata: dict[str, Metadata] = {}
        self._directory = directory
        self._blocks = blocks
        self._report = report
        self._now = now
        self._sizes: dict[Path, dict[Path, int]] = {}
        """The sizes of each block's files when ``run_backfill`` last saw it."""

    def run(self) -> None:
        """Import whatever Prometheus' files the directory has.

        Raises:
            OSError: a file cannot be read or written; a later call continues.
            StoppedError: the storage stops.

        """
        for block in incomplete_blocks(self._directory):
            self._report(Corruption(str(block), 0, 0, "the block is left out: it lacks meta.json, index or chunks"))
        self._import(prometheus_blocks(self._directory))

    def run_backfill(self, *, is_forced: bool = False) -> None:
        """Import the blocks that were added to a running storage's directory. It raises as ``run`` does.

        Unless ``is_forced``, a block waits until two calls see the same file sizes, as it may still be being copied.
        """
        previous_sizes, self._sizes = (
            self._sizes,
            {block: _file_sizes(block) for block in prometheus_blocks(self._directory)},
        )
        self._import([block for block, sizes in self._sizes.items() if is_forced or previous_sizes.get(block) == sizes])

    def _import(self, blocks: list[Path]) -> None:
        for block in replaced_blocks(blocks):
            put_aside(self._directory, block.name)
            blocks.remove(block)
        self.done, self.total = 0, len(blocks) + len(log_segments(self._directory))
        if self.total:
            make_dir(self._directory / ASIDE)
        # The WAL comes first: which of its samples count depends on the blocks that are still in place.
        if has_prometheus_log(self._directory):
            with self._writing(0, PROVISIONAL_LEVEL) as write:
                replayer = read_log(self._directory, self._report, write, self._advance)
                write(replayer.head)
            self.exemplars, self.metadata = replayer.exemplars, replayer.metadata
            put_log_aside(self._directory)
        for block in blocks:
            self._import_block(block)
            put_aside(self._directory, block.name)
            self._advance()

    def _advance(self) -> None:
        self.done += 1

    def _import_block(self, block: Path) -> None:
        try:
            meta = read_meta(block)
        except CorruptionError as exc:
            self._report(Corruption(str(block), 0, 0, f"the block is left out: {exc}"))
            return
        with self._writing(meta.end - meta.start) as write:
            for head in read_heads(block, self._report):
                write(head)

    @contextmanager
    def _writing(self, duration: int, level: int | None = None) -> Iterator[Callable[[Head], None]]:
        """Provide a function that writes heads as blocks. If the import fails, those blocks are deleted again."""
        existing = set(self._blocks.all)
        span = self._blocks.range_for(duration)

        def imported() -> list[Block]:
            return [block for block in self._blocks.all if block not in existing]

        def write(head: Head) -> None:
            self._blocks.write_head(head, self._now(), duration, level)
            tiers: dict[tuple[int, int], list[Block]] = {}
            for block in imported():
                tiers.setdefault((block.first_time // span * span, block.meta.compaction.level), []).append(block)
            for (start, _), tier in tiers.items():
                if len(tier) >= FAN_IN:
                    self._blocks.replace(tier, start, start + span, self._now())

        try:
            yield write
        except OSError, StoppedError:
            self._blocks.remove(imported())
            raise


def _file_sizes(block: Path) -> dict[Path, int]:
    return {path: path.stat().st_size for path in block.rglob("*")}
