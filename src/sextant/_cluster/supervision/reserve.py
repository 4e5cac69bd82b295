"""The disk reserve: ballast files that hold blocks and inodes, and are deleted piece by piece when the disk is full.

The freed space lets the store record deletions and evictions, and lets ``up`` and ``down`` run. The files' content is
disposable.
"""

import contextlib
import errno
import logging
import os
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.node_resources import has_running_pods
from sextant._shared.foundation.files.atomic import can_allocate
from sextant._shared.foundation.files.trees import remove_tree

PIECES = 4
PIECE_BYTES, PIECE_INODES = 8 << 20, 64
FULL_BYTES, FULL_INODES = 1 << 20, 8

logger = logging.getLogger("sextant.supervisor")


def free_space(directory: Path) -> tuple[int, int]:
    """Return the bytes and inodes that this process can still use; root may take the blocks that ext4 keeps for it."""
    disk = os.statvfs(directory)
    is_low = disk.f_bavail * disk.f_frsize < FULL_BYTES
    blocks = disk.f_bfree if is_low and can_allocate(directory, FULL_BYTES) else disk.f_bavail
    return blocks * disk.f_frsize, disk.f_favail if disk.f_files else 1 << 62


def is_full(directory: Path) -> bool:
    size, inodes = free_space(directory)
    return size < FULL_BYTES or inodes < FULL_INODES


class DiskReserve:
    """The ballast files of one data directory, which are deleted piece by piece to free space on a full disk."""

    def __init__(self, layout: Layout) -> None:
        self._root = layout.root
        self._pieces = [layout.run / "reserve" / str(number) for number in range(PIECES)]

    def refill(self) -> None:
        """Recreate missing ballast files, as long as the free space is at least twice the size of the whole reserve."""
        for piece in self._pieces:
            if (piece / "blocks").exists():
                continue
            size, inodes = free_space(self._root)
            if size < 2 * PIECES * PIECE_BYTES or inodes < 2 * PIECES * PIECE_INODES:
                return
            piece.mkdir(parents=True, exist_ok=True, mode=0o700)
            for number in range(PIECE_INODES):
                (piece / str(number)).touch()
            with (piece / "new").open("wb") as file:
                os.posix_fallocate(file.fileno(), 0, PIECE_BYTES)
            (piece / "new").rename(piece / "blocks")

    def release(self, *, keep: int = 0) -> bool:
        """Free disk space by deleting one piece of ballast, unless only ``keep`` remain.

        Return whether one was deleted.
        """
        held = [piece for piece in self._pieces if piece.exists()]
        if len(held) <= keep:
            return False
        remove_tree(held[-1])
        return True


def make_room(layout: Layout) -> None:
    """Free space on a full disk so that ``up`` and ``down`` can run.

    It releases reserved space, and deletes pods' writable layers if no pod is running. Those that clients of
    containerd's API made may be in use, and are meant to last, as are kept, pinned and salvaged layers.
    """
    if not is_full(layout.root):
        return
    DiskReserve(layout).release()
    if (layout.runtime / "snapshots").is_dir() and not has_running_pods(layout):
        _remove_writable_layers(layout)


def _remove_writable_layers(layout: Layout) -> None:
    from sextant._shared.foundation.files.atomic import LockFile, LockHeldError
    from sextant._shared.foundation.files.trees import remove_tree
    from sextant._systems.containers.runtime.image.snapshots import CLIENT_OWNER, KEPT_PREFIX, PINNED_OWNER, Snapshotter
    from sextant._systems.containers.runtime.pods import declared_volumes
    from sextant._systems.containers.runtime.pods.salvage import Salvage

    try:
        with contextlib.suppress(LockHeldError), LockFile(layout.runtime / "lock", locks_folder=True):
            snapshotter = Snapshotter(layout.runtime / "snapshots", use_overlay=True)
            salvaged = Salvage(layout.runtime, snapshotter).wanted_layers()
            spared = (f"{CLIENT_OWNER}/", f"{PINNED_OWNER}/", KEPT_PREFIX, *salvaged)
            for snapshot in snapshotter.all():
                if snapshot.kind == "active" and not snapshot.key.startswith(spared):
                    snapshotter.remove(snapshot.key)
            for folder in layout.runtime.glob(f"containers/*/{declared_volumes.FOLDER}"):
                remove_tree(folder)
    except OSError as error:
        if error.errno not in (errno.EACCES, errno.EPERM):
            raise
        logger.warning("dead containers' files belong to the rootless node, which removes them: %s", error)
