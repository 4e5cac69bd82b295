"""Walking, measuring and deleting directory trees of any depth, such as those that containers write.

``os.walk``, ``os.fwalk`` and ``shutil.rmtree`` recurse, and so fail on a tree about a thousand levels deep. These
functions use neither recursion nor long paths, hold a constant number of descriptors, and follow no symbolic link.
"""

import errno
import os
import stat
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

if sys.platform == "win32":
    from sextant._shared.foundation.platform.windows import removal

    _DIRECTORY = os.O_RDONLY  # it opens no directory, so trees can be deleted there but not walked
else:
    _DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_SKIPPED = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EACCES})
"""Errors of a directory that has vanished, was replaced, or may not be read."""


class Entry(NamedTuple):
    """A directory entry. ``parent``, a descriptor of its directory, is valid only until the walk goes on."""

    parent: int
    name: str
    status: os.stat_result


class _Level(NamedTuple):
    name: str
    status: os.stat_result
    unvisited: list[str]


def walk(top: Path, *, crosses_mounts: bool = True, skips: Callable[[Entry], bool] | None = None) -> Iterator[Entry]:
    """Yield every entry below ``top``, each directory after its contents. Entries that vanish are skipped.

    An entry for which ``skips`` is true is neither yielded nor entered.

    Raises:
        OSError: ``top`` is not a directory, or a directory was moved elsewhere while the walk was inside it.

    """
    current = os.open(top, _DIRECTORY)
    try:
        levels = [_read_level("", current)]
        while levels[-1].unvisited or len(levels) > 1:
            if not levels[-1].unvisited:
                finished = levels.pop()
                current = _change_directory(current, "..")
                _require_unmoved(current, levels[-1], top)
                yield Entry(current, finished.name, finished.status)
                continue
            name = levels[-1].unvisited.pop()
            try:
                status = os.lstat(name, dir_fd=current)
                is_directory = stat.S_ISDIR(status.st_mode)
                if is_directory and not crosses_mounts and status.st_dev != levels[0].status.st_dev:
                    continue
                if skips and skips(Entry(current, name, status)):
                    continue
                if is_directory:
                    current = _change_directory(current, name)
            except OSError as error:
                if error.errno not in _SKIPPED:
                    raise
                continue
            if is_directory:
                levels.append(_read_level(name, current))
            else:
                yield Entry(current, name, status)
    finally:
        os.close(current)


def _read_level(name: str, descriptor: int) -> _Level:
    return _Level(name, os.fstat(descriptor), os.listdir(descriptor))


def _require_unmoved(descriptor: int, level: _Level, top: Path) -> None:
    if not os.path.samestat(os.fstat(descriptor), level.status):
        raise OSError(errno.ESTALE, "a directory was moved during the walk", str(top))


def _change_directory(current: int, name: str) -> int:
    """Open the directory ``name`` relative to the descriptor ``current``, and close that on success."""
    opened = os.open(name, _DIRECTORY, dir_fd=current)
    os.close(current)
    return opened


def remove_tree(top: Path, *, ignore_errors: bool = False, dir_fd: int | None = None) -> None:
    """Delete the directory ``top`` and everything in it, but nothing in a file system that is mounted at or below it.

    A relative ``top`` starts at the descriptor ``dir_fd``, if that is given.

    Raises:
        OSError: the first entry that could not be deleted, after all others were. A mount point has ``errno.EBUSY``.

    """
    try:
        if sys.platform == "win32":
            removal.remove_tree(top)
        elif not _remove_if_empty(top, dir_fd):
            _remove_contents(top, dir_fd)
            os.rmdir(top, dir_fd=dir_fd)
    except OSError:
        if not ignore_errors:
            raise


def remove_path(path: Path) -> None:
    """Delete a file, a link or, like ``remove_tree``, a directory, if it exists."""
    if path.is_dir() and not path.is_symlink():
        remove_tree(path)
    else:
        path.unlink(missing_ok=True)


def _remove_if_empty(directory: Path | str, parent: int | None) -> bool:
    """Delete a directory if it is empty. False means that it has entries and is no mount point.

    rmdir(2) refuses a mount point before it looks inside. Unlike device numbers, that reveals a bind mount within one
    file system, and unlike the mount table it needs no /proc.
    """
    try:
        os.rmdir(directory, dir_fd=parent)
    except OSError as error:
        if error.errno in (errno.ENOTEMPTY, errno.EEXIST):
            return False
        if error.errno == errno.EBUSY:
            error.strerror = "a file system is mounted there"
        raise
    return True


def _remove_contents(top: Path, parent: int | None) -> None:
    first_error = None
    current = os.open(top, _DIRECTORY, dir_fd=parent)
    try:
        levels = [_read_level("", current)]
        while levels[-1].unvisited or len(levels) > 1:
            is_emptied = not levels[-1].unvisited
            if is_emptied:
                name = levels.pop().name
                current = _change_directory(current, "..")
                _require_unmoved(current, levels[-1], top)
            else:
                name = levels[-1].unvisited.pop()
            try:
                if _remove_entry(name, current, is_emptied=is_emptied):
                    continue
                current = _change_directory(current, name)
            except OSError as error:
                if first_error is None and error.errno != errno.ENOENT:
                    error.filename = str(top.joinpath(*(level.name for level in levels), name))
                    first_error = error
                continue
            levels.append(_read_level(name, current))
    finally:
        os.close(current)
    if first_error is not None:
        raise first_error


def _remove_entry(name: str, parent: int, *, is_emptied: bool) -> bool:
    """Delete one entry. False means that it is a directory whose contents must go first."""
    if is_emptied:
        os.rmdir(name, dir_fd=parent)
    elif stat.S_ISDIR(os.lstat(name, dir_fd=parent).st_mode):
        return _remove_if_empty(name, parent)
    else:
        os.unlink(name, dir_fd=parent)
    return True


def tree_usage(place: Path) -> tuple[int, int]:
    """Return a directory tree's bytes and inodes, excluding nested mounts. Hard links count once.

    A missing tree counts as empty, and one that is rearranged meanwhile as far as it was walked.
    """
    linked: set[int] = set()
    size = inodes = 0
    try:
        for _, _, status in walk(place, crosses_mounts=False):
            if status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode):
                if status.st_ino in linked:
                    continue
                linked.add(status.st_ino)
            size += getattr(status, "st_blocks", 0) * 512
            inodes += 1
    except OSError as error:
        if error.errno not in (*_SKIPPED, errno.ESTALE):
            raise
    return size, inodes
