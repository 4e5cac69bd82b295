"""Merging layers without overlayfs, and inheriting implicit directories' attributes from lower layers."""

import os
import shutil
import stat
from collections.abc import Sequence
from pathlib import Path

from sextant._shared.foundation.files.trees import remove_tree
from sextant._systems.containers.runtime.unpack.layer import OPAQUE_XATTR, is_whiteout


def adopt_directories(layer: Path, implied: Sequence[str], lowers: Sequence[Path]) -> None:
    """Give a layer's ``implied`` directories, which had no tar entry, the attributes that they have in a lower layer.

    The first of ``lowers`` that has the path counts.
    """
    for path in implied:
        if not _is_directory(_status_inside(layer, path)):
            continue  # replaced by a later entry
        for lower in lowers:
            if (status := _status_inside(lower, path)) is not None:
                if _is_directory(status):
                    _copy_attributes(lower / path, layer / path, status)
                break


def _status_inside(layer: Path, path: str) -> os.stat_result | None:
    """Stat ``path``, or its first non-directory component.

    Symbolic links are not followed, as they could reach the host.
    """
    place, status = layer, None
    for part in path.split("/"):
        place /= part
        if not _is_directory(status := _lstat(place)):
            break
    return status


def _is_directory(status: os.stat_result | None) -> bool:
    return status is not None and stat.S_ISDIR(status.st_mode)


def merge_layers(layers: Sequence[Path], target: Path) -> None:
    """Copy ``layers``, base first, into ``target``, applying their whiteouts."""
    for layer in layers:
        _merge(layer, target, {})


def _merge(source: Path, target: Path, copies: dict[int, Path]) -> None:
    """Merge one layer directory into ``target``. ``copies`` tracks the layer's hard links by inode."""
    if _is_opaque(source):
        for child in list(target.iterdir()):
            _remove(child)
    for entry in sorted(os.scandir(source), key=lambda entry: entry.name):
        status = entry.stat(follow_symlinks=False)
        child, place = source / entry.name, target / entry.name
        existing = _lstat(place)
        if is_whiteout(status):
            _remove(place)
        elif stat.S_ISDIR(status.st_mode):
            if not _is_directory(existing):
                _remove(place)
                place.mkdir()
            _clear_xattrs(place)
            _merge(child, place, copies)
            _copy_attributes(child, place, status)
        else:
            _remove(place)
            if status.st_nlink > 1 and (first := copies.setdefault(status.st_ino, place)) != place:
                os.link(first, place, follow_symlinks=False)
            else:
                _copy(child, place, status)


def _copy(source: Path, target: Path, status: os.stat_result) -> None:
    if stat.S_ISREG(status.st_mode):
        shutil.copyfile(source, target)
    elif stat.S_ISLNK(status.st_mode):
        target.symlink_to(source.readlink())
    else:
        os.mknod(target, status.st_mode, status.st_rdev)
    _copy_attributes(source, target, status)


def _copy_attributes(source: Path, target: Path, status: os.stat_result) -> None:
    os.chown(target, status.st_uid, status.st_gid, follow_symlinks=False)
    if not stat.S_ISLNK(status.st_mode):
        target.chmod(stat.S_IMODE(status.st_mode))
    for name in os.listxattr(source, follow_symlinks=False):
        if name != OPAQUE_XATTR:
            os.setxattr(target, name, os.getxattr(source, name, follow_symlinks=False), follow_symlinks=False)
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)


def _clear_xattrs(directory: Path) -> None:
    """Clear a directory's xattrs, since only the topmost layer's apply. Security labels, possibly the host's, stay."""
    for name in os.listxattr(directory):
        if name.startswith(("user.", "system.posix_acl_")):
            os.removexattr(directory, name)


def _is_opaque(directory: Path) -> bool:
    try:
        return os.getxattr(directory, OPAQUE_XATTR) == b"y"
    except OSError:
        return False


def _remove(path: Path) -> None:
    status = _lstat(path)
    if status is None:
        return
    if stat.S_ISDIR(status.st_mode):
        remove_tree(path)
    else:
        path.unlink()


def _lstat(path: Path) -> os.stat_result | None:
    try:
        return path.lstat()
    except FileNotFoundError, NotADirectoryError:
        return None
