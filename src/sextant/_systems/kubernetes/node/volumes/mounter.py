"""The node agent's own mounts, and the shared propagation of its root directory. Upstream: ``k8s.io/mount-utils``."""

import os
import threading
from collections.abc import Collection
from pathlib import Path

from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.files.mountinfo import mount_of, mount_table

COMMAND_SECONDS = 30
_mounting = (
    threading.RLock()
)  # a mount made during ``make_shared`` would be hidden by it, and one removed would fail it


class MountError(OSError):
    """mount(8) or umount(8) failed."""


def is_mount_point(path: Path) -> bool:
    """Like ``Path.is_mount``, which misses a bind mount within one file system."""
    path = path.resolve()
    return any(entry.point == path for entry in mount_table())


def run_mount(*arguments: str | Path) -> None:
    """Run mount(8). Raises ``MountError``."""
    with _mounting:
        _run("mount", *arguments)


def run_umount(*arguments: str | Path) -> None:
    """Detach a mount with umount(8), even if it is busy. Raises ``MountError``."""
    with _mounting:
        _run("umount", "--lazy", *arguments)


def _run(*command: str | Path) -> None:
    try:
        result = run_blocking(*command, timeout_seconds=COMMAND_SECONDS)
    except TimeoutError as error:
        raise MountError(str(error)) from error
    if result.returncode:
        raise MountError(result.stderr.strip())


def make_shared(directory: Path, transient: Collection[str]) -> None:
    """Put ``directory`` on a mount with shared propagation, as the kubelet does with its root directory.

    Unless it is on one, or is a mount point, it is bind-mounted onto itself, with the mounts below it. Those inside
    the subdirectories ``transient`` are moved, so that their mount points can be deleted. Others, such as a disk for
    local volumes, are copied, and so outlast ``remove_self_mount``.
    """
    directory = directory.resolve()
    with _mounting:
        if (holder := mount_of(directory)) is None:
            raise MountError(f"the mount that holds {directory} is outside of this process' root directory")
        if holder.is_shared:
            return
        if holder.point != directory:
            parents = {directory / name for name in transient}
            moved = [entry.point for entry in mount_table() if not parents.isdisjoint(entry.point.parents)]
            covered = os.open(directory, os.O_PATH | os.O_CLOEXEC)
            try:
                run_mount("--rbind", directory, directory)
                for point in moved:  # the originals, which only the descriptor still leads to
                    if set(point.parents).isdisjoint(moved):  # a nested mount is detached with the outer one
                        hidden = Path(f"/proc/{os.getpid()}/fd/{covered}", point.relative_to(directory))
                        run_umount("--no-canonicalize", hidden)
            finally:
                os.close(covered)
        run_mount("--make-shared", directory)


def remove_self_mount(directory: Path) -> None:
    """Undo the bind mount of ``make_shared``. A disk that is mounted at ``directory`` stays."""
    directory, table = directory.resolve(), mount_table()
    by_id = {entry.id: entry for entry in table}
    for entry in table:
        parent = by_id.get(entry.parent)
        if entry.point != directory or parent is None or not directory.is_relative_to(parent.point):
            continue
        if (entry.device, entry.root) == (parent.device, parent.root / directory.relative_to(parent.point)):
            run_umount(directory)
            return
