"""Lists what a container has changed in its image. Upstream counterpart: moby's ``pkg/archive/changes.go``.

The container's root is compared with the image's layers, directory by directory. With overlayfs, only what the
writable layer has is visited, and all below a renamed directory. The container's directories are opened within their
root, as it may be changing them.
"""

import asyncio
import contextlib
import errno
import os
import posixpath
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.unpack.inroot import open_directory
from sextant._systems.containers.runtime.unpack.layer import OPAQUE_XATTR, is_whiteout

MODIFIED, ADDED, DELETED = 0, 1, 2
type Change = tuple[str, int]
"""An absolute path, and the kind of its change."""

_ENGINE_PATHS = {"/.dockerenv", "/dev", "/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/mtab", "/etc/resolv.conf"}
"""What the engine creates in every container."""
_REDIRECT_XATTR = "trusted.overlay.redirect"
"""Kernels with ``redirect_dir`` or ``metacopy`` set it, but never in a user namespace."""


async def list_changes(snapshotter: Snapshotter, key: str, rootfs: Path) -> list[Change]:
    """Return the changes of the snapshot ``key``, which is mounted at ``rootfs``. A directory precedes its entries."""
    directories = []
    while key and (snapshot := snapshotter.get(key)):
        directories.append(snapshotter.files(snapshot))
        key = snapshot.parent
    writable, *layers = directories
    return await asyncio.to_thread(compare, rootfs, layers, writable if snapshotter.use_overlay else None)


def compare(rootfs: Path, layers: Sequence[Path], upper: Path | None) -> list[Change]:
    """Compare ``rootfs`` with ``layers``, topmost first. ``upper`` is its writable layer, if it is an overlay."""
    changes = dict(_differences(rootfs, layers, upper))
    if changes.get("/etc") == ADDED:  # for the engine's files
        del changes["/etc"]
    for path in list(changes):
        parent = posixpath.dirname(path)
        while parent != "/" and parent not in changes:
            changes[parent] = MODIFIED
            parent = posixpath.dirname(parent)
    return sorted(changes.items(), key=lambda change: change[0].split("/"))


def has_files(rootfs: Path, changes: Iterable[Change]) -> bool:
    """Whether any of the ``changes`` that still exists is something other than a directory."""
    names: dict[str, list[str]] = {}
    for path, _kind in changes:
        directory, _, name = path.rpartition("/")
        names.setdefault(directory, []).append(name)
    for directory, changed in names.items():
        entries = _entries(rootfs, directory)
        if any(name in entries and not stat.S_ISDIR(entries[name].st_mode) for name in changed):
            return True
    return False


def _differences(rootfs: Path, layers: Sequence[Path], upper: Path | None) -> Iterator[Change]:
    pending = [("", layers, False)]
    while pending:
        directory, lowers, is_moved = pending.pop()
        before = _merged_entries(lowers)
        after = _entries(rootfs, directory)
        written = _entries(upper, directory) if upper and not is_moved else after
        for name in before.keys() - after.keys():
            yield f"{directory}/{name}", DELETED
        for name, status in after.items():
            path = f"{directory}/{name}"
            if path in _ENGINE_PATHS:
                continue
            is_directory = stat.S_ISDIR(status.st_mode)
            if name not in before:
                yield path, ADDED
            elif (upper and name in written and not is_directory) or _differs(before[name][0].lstat(), status):
                yield path, MODIFIED
            if is_directory and (name in written or name not in before):
                is_moved_here = upper is not None and (is_moved or _is_redirected(upper, path))
                pending.append((path, before.get(name, []), is_moved_here))


def _is_redirected(upper: Path, directory: str) -> bool:
    """Whether overlayfs has renamed a directory of the image to this path, and left its files where they were."""
    with _opened(upper, directory) as descriptor:
        return descriptor is not None and _REDIRECT_XATTR in os.listxattr(descriptor)


def _merged_entries(directories: Sequence[Path]) -> dict[str, list[Path]]:
    """Merge one directory's versions in the layers. Return each visible entry's versions, topmost first."""
    versions: dict[str, list[Path]] = {}
    for directory in directories:
        if not stat.S_ISDIR(directory.lstat().st_mode):
            break
        for entry in directory.iterdir():
            versions.setdefault(entry.name, []).append(entry)
        if OPAQUE_XATTR in os.listxattr(directory):
            break
    return {name: paths for name, paths in versions.items() if not is_whiteout(paths[0].lstat())}


def _entries(root: Path, directory: str) -> dict[str, os.stat_result]:
    """List a directory below ``root``. What is missing, or vanishes meanwhile, is left out."""
    entries = {}
    with _opened(root, directory) as descriptor:
        if descriptor is None:
            return {}
        for name in os.listdir(descriptor):  # noqa: PTH208 - of a descriptor
            with contextlib.suppress(FileNotFoundError):
                entries[name] = os.lstat(name, dir_fd=descriptor)
    return entries


@contextlib.contextmanager
def _opened(root: Path, directory: str) -> Iterator[int | None]:
    """Yield the descriptor of a directory below ``root``, or None if there is no such directory."""
    with contextlib.ExitStack() as stack:
        root_descriptor = os.open(root, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, root_descriptor)
        descriptor = None
        try:
            descriptor = open_directory(root_descriptor, directory)
            stack.callback(os.close, descriptor)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
                raise
        yield descriptor


def _differs(old: os.stat_result, new: os.stat_result) -> bool:
    if (old.st_mode, old.st_uid, old.st_gid, old.st_rdev) != (new.st_mode, new.st_uid, new.st_gid, new.st_rdev):
        return True
    return not stat.S_ISDIR(new.st_mode) and (old.st_size, old.st_mtime_ns) != (new.st_size, new.st_mtime_ns)
