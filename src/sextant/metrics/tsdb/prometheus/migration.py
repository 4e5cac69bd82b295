"""Migration from a Prometheus data directory: imports its samples and moves its files aside."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from sextant.foundation.files import fsync_dir, make_dir
from sextant.metrics.tsdb.core.errors import Corruption, CorruptionError
from sextant.metrics.tsdb.disk.ulids import ULID
from sextant.metrics.tsdb.head.head import Head
from sextant.metrics.tsdb.prometheus.blockfiles import is_prometheus_block, read_block
from sextant.metrics.tsdb.prometheus.headchunks import read_head_chunks
from sextant.metrics.tsdb.prometheus.walfiles import read_records
from sextant.metrics.tsdb.prometheus.walrecords import WalReplayer

ASIDE: Final = "prometheus.old"
"""The directory that Prometheus' files are moved to after the import. It may be deleted."""

_LOGS: Final = ("wal", "wbl", "chunks_head", "queries.active")


def prometheus_blocks(directory: Path) -> list[Path]:
    """Return the paths of the Prometheus-format blocks in a data directory, newest first."""
    if not directory.is_dir():
        return []
    found = [path for path in directory.iterdir() if ULID.fullmatch(path.name) and is_prometheus_block(path)]
    return sorted(found, reverse=True)


def has_prometheus_log(directory: Path) -> bool:
    return (directory / "wal").is_dir()


def read_log(directory: Path, report: Callable[[Corruption], None]) -> WalReplayer:
    """Read Prometheus' head data: its write-ahead logs and head chunks."""

    def report_record(text: str) -> None:
        report(Corruption(str(directory / "wal"), 0, 0, text))

    content = WalReplayer(report_record)
    content.read(read_records(directory / "wal", report))
    content.read(read_records(directory / "wbl", report))
    try:
        content.add_chunks(read_head_chunks(directory / "chunks_head", report))
    except ValueError as exc:
        report(Corruption(str(directory / "chunks_head"), 0, 0, f"chunks are left out: {exc}"))
    return content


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
            (directory / name).replace(_free(directory / ASIDE / name))
    fsync_dir(directory / ASIDE)
    fsync_dir(directory)


def put_log_aside(directory: Path) -> None:
    put_aside(directory, *_LOGS, *(path.name for path in directory.glob("chunk_snapshot.*")))


def _free(path: Path) -> Path:
    """Return ``path``, with a numeric suffix if it already exists."""
    free, number = path, 1
    while free.exists():
        number += 1
        free = path.with_name(f"{path.name}.{number}")
    return free
