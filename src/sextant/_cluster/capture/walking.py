"""Walking a tree of any depth while other processes change it. No link is followed, even one that appears meanwhile."""

import contextlib
import errno
import os
import stat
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


type LeftOut = Callable[[Found], bool]
"""Tells the entries that a capture skips. It is never true of a directory."""


def walk_changing(path: Path, name: str) -> Generator[Found]:
    """Yield ``path`` as ``name``, and all below it but sockets: directories first, their entries in reverse order."""
    with contextlib.closing(_Position(path.parent)) as position:
        position.levels[0].unvisited.append(path.name)
        while entry := position.next_entry():
            member = f"{position.levels[-1].member}/{entry}" if len(position.levels) > 1 else name
            try:
                status = os.lstat(entry, dir_fd=position.directory)
            except FileNotFoundError:
                continue
            if not stat.S_ISSOCK(status.st_mode):
                yield Found(position.directory, entry, member, status)
            if stat.S_ISDIR(status.st_mode):
                position.enter(entry, member)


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


@contextlib.contextmanager
def opened_file(found: Found) -> Iterator[int]:
    """Open the regular file that was found. Raises ``LeasedError`` if a process holds a write lease on it."""
    try:
        file = _reopen(found, os.O_RDONLY | os.O_NONBLOCK)
    except BlockingIOError as error:
        raise LeasedError(found.name) from error
    try:
        yield file
    finally:
        os.close(file)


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
    unvisited: list[str]


class _Position:
    """A walk's place in a tree of any depth. It holds two descriptors, and goes on if directories are moved."""

    def __init__(self, top: Path) -> None:
        self._top = os.open(top, os.O_PATH | os.O_DIRECTORY)
        self.directory = os.dup(self._top)
        self.levels = [_Level("", "", os.fstat(self._top), [])]

    def close(self) -> None:
        os.close(self._top)
        os.close(self.directory)

    def enter(self, entry: str, member: str) -> None:
        """Visit the contents of the directory ``entry`` next, unless it is empty, has vanished or is one no more."""
        with contextlib.suppress(FileNotFoundError, NotADirectoryError), contextlib.ExitStack() as stack:
            stack.callback(os.close, opened := os.open(entry, _DIRECTORY, dir_fd=self.directory))
            if children := sorted(os.listdir(opened)):  # noqa: PTH208 - by descriptor
                self._move(os.dup(opened))
                self.levels.append(_Level(entry, member, os.fstat(opened), children))

    def next_entry(self) -> str:
        """Return the next name, which is in ``directory``, or "" at the end."""
        while not self.levels[-1].unvisited:
            if len(self.levels) == 1:
                return ""
            self.levels.pop()
            if not self._step("..", self.levels[-1]):
                self._descend_again()
        return self.levels[-1].unvisited.pop()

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
