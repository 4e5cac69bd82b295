"""Converts a snapshot to Prometheus' block format, which Prometheus, Thanos and Mimir read."""

from pathlib import Path
from typing import Final

from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError
from sextant._systems.prometheus.tsdb.disk.ulids import new_ulid
from sextant._systems.prometheus.tsdb.prometheus.blockwriter import write_prometheus_block
from sextant._systems.prometheus.tsdb.readonly import ReadOnlyStorage

UNFINISHED: Final = ".tmp"
"""The suffix of a snapshot that is being converted."""
BLOCK_MILLISECONDS: Final = 2 * 3_600_000
"""The range of Prometheus' uncompacted blocks, which is what Thanos' sidecar uploads."""


def convert_snapshot(source: Path, target: Path, now: int) -> None:
    """Write the samples of the snapshot ``source`` as aligned Prometheus blocks in ``target``, and delete ``source``.

    ``target`` appears only when it is complete. ``now``, in Unix milliseconds, goes into the blocks' ULIDs.

    Raises:
        CorruptionError: a block of the snapshot is damaged.
        OSError: writing failed.

    """
    unfinished = source / "converted"
    try:
        make_dir(unfinished)
        storage = ReadOnlyStorage(source, _refuse)
        aligned_ranges = ((meta.start - meta.start % BLOCK_MILLISECONDS, meta.end) for meta in storage.metas)
        for start in sorted({start for span in aligned_ranges for start in range(*span, BLOCK_MILLISECONDS)}):
            end = start + BLOCK_MILLISECONDS
            write_prometheus_block(unfinished / new_ulid(now), storage.sources(start, end - 1), start, end)
        unfinished.rename(target)
        fsync_dir(target.parent)
    finally:
        remove_tree(source)


def remove_unfinished(snapshots: Path) -> None:
    """Delete what a killed conversion left in the directory ``snapshots``. Its links keep blocks on the disk."""
    for path in snapshots.glob(f"*Z-*{UNFINISHED}"):
        remove_tree(path)


def _refuse(damage: Corruption) -> None:
    raise CorruptionError(f"the snapshot would be incomplete: {damage}")
