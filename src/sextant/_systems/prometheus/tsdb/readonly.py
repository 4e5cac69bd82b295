"""Read-only access to a data directory, whether or not its server is running."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError
from sextant._systems.prometheus.tsdb.core.querier import Querier
from sextant._systems.prometheus.tsdb.core.series_set import Source
from sextant._systems.prometheus.tsdb.disk.block import Block
from sextant._systems.prometheus.tsdb.disk.meta import BlockMeta, read_meta
from sextant._systems.prometheus.tsdb.disk.ulids import ULID
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._systems.prometheus.tsdb.prometheus.blockfiles import is_prometheus_block
from sextant._systems.prometheus.tsdb.prometheus.migration import (
    has_prometheus_log,
    read_heads,
    read_log,
    replaced_blocks,
)
from sextant._systems.prometheus.tsdb.wal.log import TORN
from sextant._systems.prometheus.tsdb.wal.replay import replay


class ReadOnlyStorage(Querier):
    """A read-only view of a Sextant or Prometheus data directory, or a snapshot, as of when it is opened.

    Prometheus blocks are loaded into memory when a query needs them. One that a compaction has replaced is listed, but
    not queried, since it may have samples that were deleted since.
    """

    def __init__(self, directory: Path, report: Callable[[Corruption], None] = lambda _: None) -> None:
        if not directory.is_dir():
            raise CorruptionError(f"{directory} is no directory with samples")
        self._report = report
        # In the order in which a running server moves samples, so that they are found at least once.
        self.heads = _read_logs(directory, report)
        self._prometheus_blocks = _open_prometheus_blocks(directory, report)
        self._replaced = _replaced(directory, list(self._prometheus_blocks), report)
        self.blocks = _open_blocks(directory / "blocks", report)

    @property
    def metas(self) -> list[BlockMeta]:
        """The metadata of all blocks, in time order."""
        metas = [block.meta for block in self.blocks] + [block.meta for block in self._prometheus_blocks.values()]
        return sorted(metas, key=lambda meta: (meta.start, meta.end, meta.ulid))

    def sizes(self) -> dict[str, int]:
        """Return the size of each block in bytes, by ULID."""
        sizes = {block.meta.ulid: block.size for block in self.blocks}
        for path, prometheus_block in self._prometheus_blocks.items():
            sizes[prometheus_block.meta.ulid] = sum(file.stat().st_size for file in path.rglob("*") if file.is_file())
        return sizes

    def of_block(self, ulid: str) -> list[Source]:
        """Return the readers for the block with this ULID, or an empty list if there is no such block."""
        sources: list[Source] = [block for block in self.blocks if block.meta.ulid == ulid]
        for prometheus_block in self._prometheus_blocks.values():
            sources += prometheus_block.heads() if prometheus_block.meta.ulid == ulid else []
        return sources

    def sources(self, start: int, end: int) -> list[Source]:
        sources: list[Source] = [*self.heads, *self.blocks]
        for path, block in self._prometheus_blocks.items():
            if block.meta.start <= end and block.meta.end > start and path not in self._replaced:
                sources += block.heads()
        return [source for source in sources if source.first_time <= end and source.last_time >= start]

    @property
    def last_time(self) -> int | None:
        """The timestamp of the newest sample in milliseconds, or None if there are no samples."""
        times = [head.last_time for head in self.heads] + [meta.end - 1 for meta in self.metas]
        return max(times, default=None)


class _PrometheusBlock:
    """A Prometheus block that is loaded on demand."""

    def __init__(self, path: Path, report: Callable[[Corruption], None]) -> None:
        self.meta = read_meta(path)
        self._path = path
        self._report = report
        self._heads: list[Head] | None = None

    def heads(self) -> list[Head]:
        if self._heads is None:
            try:
                self._heads = list(read_heads(self._path, self._report))
            except OSError as exc:
                # also if its server has deleted it: the block that replaces it is not in this view
                self._report(Corruption(str(self._path), 0, 0, f"the block is left out: {exc}"))
                self._heads = []
        return self._heads


def _block_paths(directory: Path) -> Iterator[Path]:
    """Yield the paths that are named like blocks, including those that a compaction adds meanwhile."""
    seen: set[Path] = set()
    while directory.is_dir() and (new := {path for path in directory.iterdir() if ULID.fullmatch(path.name)} - seen):
        seen |= new
        yield from sorted(new, reverse=True)


def _open_blocks(directory: Path, report: Callable[[Corruption], None]) -> list[Block]:
    blocks = []
    for path in _block_paths(directory):
        try:
            blocks.append(Block(path, report))
        except (CorruptionError, OSError, ValueError) as exc:
            _leave_out(path, str(exc), report)
    blocks.sort(key=lambda block: block.directory, reverse=True)
    replaced = {parent for block in blocks for parent in block.meta.compaction.parents}
    return [block for block in blocks if block.meta.ulid not in replaced]


def _open_prometheus_blocks(directory: Path, report: Callable[[Corruption], None]) -> dict[Path, _PrometheusBlock]:
    blocks = {}
    for path in _block_paths(directory):
        try:
            if is_prometheus_block(path):
                blocks[path] = _PrometheusBlock(path, report)
            else:
                _leave_out(path, "it lacks meta.json, index or chunks", report)
        except (CorruptionError, OSError) as exc:
            _leave_out(path, str(exc), report)
    return dict(sorted(blocks.items(), reverse=True))


def _replaced(directory: Path, blocks: list[Path], report: Callable[[Corruption], None]) -> set[Path]:
    try:
        return set(replaced_blocks(blocks))
    except OSError as exc:
        report(Corruption(str(directory), 0, 0, f"replaced blocks are read too: {exc}"))
        return set()


def _leave_out(block: Path, reason: str, report: Callable[[Corruption], None]) -> None:
    """Report a block that cannot be opened, unless a running server has deleted it meanwhile."""
    if block.exists():
        report(Corruption(str(block), 0, 0, f"the block is left out: {reason}"))


def _read_logs(directory: Path, report: Callable[[Corruption], None]) -> list[Head]:
    heads = []
    for path in sorted((directory / "log").glob("*.log"), reverse=True):
        with contextlib.suppress(FileNotFoundError):
            replayed = replay(path)
            for damage in replayed.damages:
                # a server may just be writing the end
                if damage.reason != TORN:
                    report(damage)
            heads.append(replayed.head)
    if has_prometheus_log(directory):
        try:
            heads.append(read_log(directory, report).head)
        except OSError as exc:
            report(Corruption(str(directory / "wal"), 0, 0, f"the log is left out: {exc}"))
    return [head for head in heads if not head.is_empty]
