"""Migration from a Prometheus data directory: imports its samples and moves its files aside."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

import orjson

from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError
from sextant._systems.prometheus.tsdb.disk.meta import read_meta
from sextant._systems.prometheus.tsdb.disk.ulids import ULID
from sextant._systems.prometheus.tsdb.head.head import NEVER, Head
from sextant._systems.prometheus.tsdb.prometheus.blockfiles import is_prometheus_block, read_block
from sextant._systems.prometheus.tsdb.prometheus.chunks import OUT_OF_ORDER
from sextant._systems.prometheus.tsdb.prometheus.headchunks import read_head_chunks
from sextant._systems.prometheus.tsdb.prometheus.indexfile import IndexReader
from sextant._systems.prometheus.tsdb.prometheus.walfiles import read_segment, segments
from sextant._systems.prometheus.tsdb.prometheus.walrecords import INDEX_KINDS, WalReplayer

ASIDE: Final = "prometheus.old"
"""The directory that Prometheus' files are moved to after the import. It may be deleted."""
THANOS_SHIPPER: Final = "thanos.shipper.json"
"""The file in which a Thanos sidecar records the blocks that it has uploaded from a data directory."""

_LOGS: Final = ("wal", "wbl", "chunks_head", "queries.active")
_PARTIAL_BLOCK_HINTS: Final = frozenset({"from-out-of-order", "from-stale-series", "from-selected-series"})
"""The compaction hints of blocks that hold only some of their time range's samples."""


def prometheus_blocks(directory: Path) -> list[Path]:
    """Return the paths of the Prometheus-format blocks in a data directory, newest first."""
    if not directory.is_dir():
        return []
    blocks = [path for path in directory.iterdir() if ULID.fullmatch(path.name) and is_prometheus_block(path)]
    return sorted(blocks, reverse=True)


def incomplete_blocks(directory: Path) -> list[Path]:
    """Return the directories that are named like a Prometheus block, but lack some of its files."""
    return [path for path in directory.iterdir() if ULID.fullmatch(path.name) and not is_prometheus_block(path)]


def replaced_blocks(blocks: Sequence[Path]) -> list[Path]:
    """Return those of ``blocks`` that were compacted into another readable one, oldest first.

    Prometheus deletes them at its start. They may have samples that were deleted since.
    """
    by_name = {block.name: block for block in blocks}
    replaced: set[Path] = set()
    for block in blocks:
        try:
            if parents := by_name.keys() & read_meta(block).compaction.parents:
                IndexReader(block / "index")
                replaced.update(by_name[name] for name in parents if name != block.name)
        except CorruptionError:
            continue  # reported when the block itself is read
    return sorted(replaced)


def has_prometheus_log(directory: Path) -> bool:
    return (directory / "wal").is_dir()


def log_segments(directory: Path) -> list[Path]:
    """Return the segment files of Prometheus' in-order and out-of-order logs in a data directory."""
    return [*segments(directory / "wal"), *segments(directory / "wbl")]


def read_log(
    directory: Path,
    report: Callable[[Corruption], None],
    spill: Callable[[Head], None] | None = None,
    segment_done: Callable[[], None] = lambda: None,
) -> WalReplayer:
    """Read Prometheus' head data, without the in-order samples that its blocks cover, as Prometheus does.

    ``spill`` receives the samples in parts of bounded size; the result's head has the rest.
    """
    is_damaged = False

    def report_damage(damage: Corruption) -> None:
        nonlocal is_damaged
        is_damaged = True
        report(damage)

    replayer = WalReplayer(lambda text: report_damage(Corruption(str(directory / "wal"), 0, 0, text)), spill)
    replayer.min_valid_time = _covered_until(directory)
    in_order = segments(directory / "wal")
    for path in in_order:
        records = read_segment(path, lambda _: None, INDEX_KINDS)  # the second pass reports the damage
        replayer.read(record for record in records if record and record[0] in INDEX_KINDS)
    for paths, is_out_of_order in ((in_order, False), (segments(directory / "wbl"), True)):
        if is_out_of_order:
            replayer.min_valid_time = NEVER
        for path in paths:
            records = read_segment(path, report_damage)
            replayer.read(record for record in records if record and record[0] not in INDEX_KINDS)
            segment_done()
        if is_out_of_order or is_damaged:  # an intact WAL has every sample of the in-order chunks
            _read_chunks(replayer, directory / "chunks_head", report, is_out_of_order=is_out_of_order)
    return replayer


def _read_chunks(
    replayer: WalReplayer, directory: Path, report: Callable[[Corruption], None], *, is_out_of_order: bool
) -> None:
    chunks = read_head_chunks(directory, report)
    try:
        replayer.add_chunks(chunk for chunk in chunks if bool(chunk[1] & OUT_OF_ORDER) == is_out_of_order)
    except ValueError as exc:
        report(Corruption(str(directory), 0, 0, f"chunks are left out: {exc}"))


def _covered_until(directory: Path) -> int:
    """Return the end of the newest Prometheus block that has all in-order samples of its time range."""
    end = NEVER
    for block in prometheus_blocks(directory):
        try:
            meta = orjson.loads((block / "meta.json").read_bytes())
            if _PARTIAL_BLOCK_HINTS.isdisjoint(meta.get("compaction", {}).get("hints") or ()):
                end = max(end, int(meta["maxTime"]))
        except ValueError, LookupError, TypeError, AttributeError:
            continue  # reported when the block itself is read
    return end


def read_heads(block: Path, report: Callable[[Corruption], None]) -> Iterator[Head]:
    """Read a Prometheus block into in-memory heads. An unreadable block is reported and skipped."""
    try:
        yield from read_block(block, report)
    except (CorruptionError, ValueError) as exc:
        report(Corruption(str(block), 0, 0, f"the block is left out: {exc}"))


def put_aside(directory: Path, *names: str) -> None:
    """Move the named, already imported Prometheus files of a data directory into its ``prometheus.old`` subdirectory.

    Both directories are synced.
    """
    make_dir(directory / ASIDE)
    for name in names:
        if (directory / name).exists():
            (directory / name).replace(_unused_path(directory / ASIDE / name))
    fsync_dir(directory / ASIDE)
    fsync_dir(directory)


def put_log_aside(directory: Path) -> None:
    put_aside(directory, *_LOGS, *(path.name for path in directory.glob("chunk_snapshot.*")))


def _unused_path(path: Path) -> Path:
    """Return ``path``, with a numeric suffix if it already exists."""
    candidate, number = path, 1
    while candidate.exists():
        number += 1
        candidate = path.with_name(f"{path.name}.{number}")
    return candidate
