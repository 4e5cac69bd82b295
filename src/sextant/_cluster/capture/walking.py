"""Walking a tree of any depth while other processes change it. No link is followed, even one that appears meanwhile."""

import contextlib
import errno
import itertools
import os
import stat
from collections import deque
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import NamedTuple

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class LeasedError(Exception):
    """Another process holds a write lease on a file, and has now been asked to give it up."""


class Found(NamedTuple):
    """The entry ``entry`` of the directory ``parent``, a descriptor that is valid until the walk goes on."""

    parent: int
    entry: str
    name: str
    status: os.stat_result


class Folder(NamedTuple):
    """The directory ``name`` in a walk, with a descriptor that is valid until the walk goes on.

    ``entries`` yields the directory itself as ``own``, and then what it holds, but no directories and no sockets. It
    must be read to its end. A walk of a single file has one such folder, in which ``own`` is that file.
    """

    descriptor: int
    name: str
    own: str
    entries: Iterator[tuple[str, os.stat_result]]

    def found(self, entry: str, status: os.stat_result) -> Found:
        return Found(self.descriptor, entry, self.name if entry == self.own else f"{self.name}/{entry}", status)


type LeftOut = Callable[[os.stat_result], bool]
"""Tells the files that a capture skips. It is never true of a directory."""


def takes_all(_status: os.stat_result) -> bool:
    """Leave nothing out."""
    return False


def walk_changing(path: Path, name: str) -> Generator[Found]:
    """Yield ``path`` as ``name``, and all below it but sockets, in the order of ``walk_folders``."""
    with contextlib.closing(walk_folders(path, name)) as folders:
        for folder in folders:
            for entry, status in folder.entries:
                yield folder.found(entry, status)


def walk_folders(path: Path, name: str) -> Generator[Folder]:
    """Yield the directories of the tree ``path``, each before those in it. Entries come in reverse order of names."""
    with contextlib.closing(_Position(path.parent)) as position:
        if single := list(_statuses(position.directory, [path.name], position.levels[0].unvisited)):
            yield Folder(position.directory, name, path.name, iter(single))
        while entry := position.next_entry():
            member = f"{position.levels[-1].member}/{entry}" if len(position.levels) > 1 else name
            if position.enter(entry, member):
                yield Folder(position.directory, member, ".", _entries(position.directory, position.levels[-1]))


def _entries(directory: int, level: _Level) -> Iterator[tuple[str, os.stat_result]]:
    names = sorted(os.listdir(directory), reverse=True)
    return itertools.chain([(".", level.status)], _statuses(directory, names, level.unvisited))


def _statuses(directory: int, names: list[str], subdirectories: deque[str]) -> Iterator[tuple[str, os.stat_result]]:
    """Yield the names that still exist, each with its status of that moment. Directories are only noted."""
    for name in names:
        try:
            status = os.lstat(name, dir_fd=directory)
        except FileNotFoundError:
            continue
        file_type = stat.S_IFMT(status.st_mode)
        if file_type == stat.S_IFDIR:
            subdirectories.append(name)
        elif file_type != stat.S_IFSOCK:
            yield name, status


def _reopen(found: Found, flags: int) -> int:
    """Open a regular file. Raises ``FileNotFoundError`` if another has taken its name: that may be a device."""
    handle = os.open(found.entry, os.O_PATH | os.O_NOFOLLOW, dir_fd=found.parent)
    try:
        status = os.fstat(handle)
        if not (stat.S_ISREG(status.st_mode) and os.path.samestat(status, found.status)):
            raise FileNotFoundError(errno.ENOENT, "it was replaced", found.name)
        return os.open(f"/proc/self/fd/{handle}", flags)
    except OSError as error:
        error.filename = found.name
        raise
    finally:
        os.close(handle)


def open_file(found: Found) -> int:
    """Open the regular file that was found. Raises ``LeasedError`` if a process holds a write lease on it."""
    try:
        return _reopen(found, os.O_RDONLY | os.O_NONBLOCK)
    except BlockingIOError as error:
        raise LeasedError(found.name) from error


def open_after_lease(found: Found) -> int:
    """Open a regular file once its write lease is given up. The kernel revokes one after ``fs.lease-break-time``.

    Nobody gets a new write lease while the returned descriptor is open.
    """
    return _reopen(found, os.O_RDONLY)


def open_entry(parent: int, entry: str) -> int:
    """Open an entry of the directory ``parent`` to read it. Only a write lease is waited for, and never a FIFO."""
    try:
        return os.open(entry, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
    except BlockingIOError:
        return open_after_lease(Found(parent, entry, entry, os.lstat(entry, dir_fd=parent)))


class _Level(NamedTuple):
    entry: str
    member: str
    status: os.stat_result
    unvisited: deque[str]


class _Position:
    """A walk's place in a tree of any depth. It holds two descriptors, and goes on if directories are moved."""

    def __init__(self, top: Path) -> None:
        self._top = os.open(top, os.O_PATH | os.O_DIRECTORY)
        self.directory = os.dup(self._top)
        self.levels = [_Level("", "", os.fstat(self._top), deque())]

    def close(self) -> None:
        os.close(self._top)
        os.close(self.directory)

    def enter(self, entry: str, member: str) -> bool:
        """Move into the directory ``entry``. Return False if it has vanished or is one no more."""
        try:
            opened = os.open(entry, _DIRECTORY, dir_fd=self.directory)
        except FileNotFoundError, NotADirectoryError:
            return False
        self._move(opened)
        self.levels.append(_Level(entry, member, os.fstat(opened), deque()))
        return True

    def next_entry(self) -> str:
        """Return the next subdirectory, which is in ``directory``, or "" at the end."""
        while not self.levels[-1].unvisited:
            if len(self.levels) == 1:
                return ""
            self.levels.pop()
            if not self._step("..", self.levels[-1]):
                self._descend_again()
        return self.levels[-1].unvisited.popleft()

    def _descend_again(self) -> None:
        """Find the current level from the top. Levels that are no longer in their place count as vanished."""
        self._move(os.dup(self._top))
        for depth, level in enumerate(self.levels[1:], 1):
            if not self._step(level.entry, level):
                del self.levels[depth:]
                return

    def _step(self, entry: str, level: _Level) -> bool:
        """Move to ``entry`` if it is the directory of ``level``, and return whether it is."""
        try:
            opened = os.open(entry, os.O_PATH | os.O_NOFOLLOW, dir_fd=self.directory)
        except FileNotFoundError:
            return False
        if not os.path.samestat(os.fstat(opened), level.status):
            os.close(opened)
            return False
        self._move(opened)
        return True

    def _move(self, opened: int) -> None:
        os.close(self.directory)
        self.directory = opened
