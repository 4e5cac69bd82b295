"""Reads the files of a container's log as one sequence of entries.

The runtime appends to the current file, such as ``0.log``. A rotation renames it to ``0.log.TIME``, and the runtime
then creates a new one. Older files may be compressed to ``0.log.TIME.gz``, and the oldest are deleted. The reader
holds its files open, so none of these steps takes away what it has yet to read.
"""

import contextlib
import gzip
import os
from collections.abc import Iterable, Iterator
from io import BufferedIOBase, BytesIO
from pathlib import Path

from sextant._shared.cri.logs.entries import is_partial

_READ_BYTES = 128 << 10


def rotated_files(path: Path) -> list[Path]:
    """Return a log's rotated files, oldest first. A file that is being compressed is listed once."""
    by_name: dict[str, Path] = {}
    for file in sorted(path.parent.glob(f"{path.name}.*")):
        if file.suffix != ".tmp":
            by_name.setdefault(rotation_of(file), file)
    return [by_name[name] for name in sorted(by_name)]


def rotation_of(path: Path) -> str:
    """Return a rotated file's name without the compression suffix."""
    return path.name.removesuffix(".gz")


class LogFile:
    """One open file of a log, plain or compressed. Only entries that have their line feed are returned."""

    def __init__(self, path: Path, *, is_following: bool = False) -> None:
        """Open the file. Unless ``is_following``, what is appended from now on is not read."""
        self.path = path
        self.is_compressed = path.suffix == ".gz"
        self._is_following = is_following
        self._file = path.open("rb")
        self._content: BufferedIOBase = gzip.GzipFile(fileobj=self._file) if self.is_compressed else self._file
        status = os.fstat(self._file.fileno())
        self.inode, self._size_at_open = status.st_ino, status.st_size
        self._has_reached_end = False

    def close(self) -> None:
        self._content.close()
        self._file.close()

    def seek(self, offset: int) -> None:
        self._content.seek(offset)

    def has_more(self) -> bool:
        return not self._has_reached_end if self.is_compressed else self._content.tell() < self._size()

    def read(self) -> list[bytes]:
        """Return the next entries, or none at the end."""
        data = self._content.read(self._at_most(_READ_BYTES))
        if not data.endswith(b"\n"):
            data += self._content.readline(self._at_most(-1))
        *entries, incomplete = data.split(b"\n")
        if not self.is_compressed:
            self._content.seek(-len(incomplete), os.SEEK_CUR)  # the runtime may complete it, or take it back
        self._has_reached_end = not entries
        return entries

    def lines_backwards(self) -> Iterator[tuple[int, bytes]]:
        """Yield each line with its offset, starting with whatever follows the last line feed. Call ``seek`` after."""
        if self.is_compressed:
            self._content = BytesIO(self._content.read())
        position = self._content.seek(0, os.SEEK_END) if self.is_compressed else self._size_at_open
        cut_line = b""
        while position:
            start = self._content.seek(max(0, position - _READ_BYTES))
            block = self._content.read(position - start) + cut_line
            cut_line, *lines = block.split(b"\n")
            line_end = start + len(block)
            for line in reversed(lines):
                yield line_end - len(line), line
                line_end -= len(line) + 1
            position = start
        yield 0, cut_line

    def _size(self) -> int:
        return os.fstat(self._file.fileno()).st_size if self._is_following else self._size_at_open

    def _at_most(self, wanted: int) -> int:
        """Limit the size of a read, where -1 means any, to the size that the file had when it was opened."""
        if self.is_compressed or self._is_following:
            return wanted
        unread = max(0, self._size_at_open - self._content.tell())
        return unread if wanted < 0 else min(wanted, unread)


class LogReader:
    """The unread entries of the log whose current file is ``path``, after those of the files ``earlier``.

    With ``is_following`` it also reads what is written later, across rotations. Otherwise it reads what is there now.
    """

    def __init__(self, path: Path, *, is_following: bool = False, earlier: Iterable[Path] = ()) -> None:
        self._path = path
        self._is_following = is_following
        self._files: list[LogFile] = []
        """Oldest first. The newest one stays open after it has been read."""
        self._known_rotations: set[str] = set()
        try:
            self._files += filter(None, map(self._open, earlier))
            self._open_newer_files()
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        for file in self._files:
            file.close()

    def seek_tail(self, count: int, *, joins_parts: bool = False) -> None:
        """Skip all but the last ``count`` entries. Call it before the first read.

        With ``joins_parts`` the parts of a line count as one. So do the parts at the end of the current file, whose
        line may never be finished.
        """
        missing = count
        for file in reversed(self._files):
            lines = file.lines_backwards()
            end, _ = next(lines)
            first_kept = end
            for start, line in lines:
                is_newest = file.path == self._path and first_kept == end
                is_continued = joins_parts and count > 0 and not is_newest and is_partial(line)
                if not is_continued:
                    if not missing:
                        self._start_at(file, first_kept)
                        return
                    missing -= 1
                first_kept = start
            file.seek(0)

    def has_more(self) -> bool:
        """Whether ``read`` may return something. This does not wait for the disk to read a file."""
        has_backlog = any(file.has_more() for file in self._files[1:])
        if self._is_following and not has_backlog and self._is_rotated():
            self._open_newer_files()
        return any(file.has_more() for file in self._files)

    def read(self) -> list[bytes]:
        """Return the next entries, or none if there are no more for now."""
        while self.has_more():
            entries = self._files[0].read()
            if entries or len(self._files) == 1:
                return entries
            self._files.pop(0).close()
        return []

    def _start_at(self, file: LogFile, offset: int) -> None:
        while self._files[0] is not file:
            self._files.pop(0).close()
        file.seek(offset)

    def _is_rotated(self) -> bool:
        try:
            current = self._path.stat()
        except FileNotFoundError:  # the runtime still writes to the renamed file
            return False
        return not self._files or current.st_ino != self._files[-1].inode

    def _open_newer_files(self) -> None:
        """Add the files that follow the newest one held. The current file is opened first, so that none is missed."""
        held = self._files[-1] if self._files and self._files[-1].path == self._path else None
        current = self._open(self._path)
        try:
            for path in rotated_files(self._path):
                if rotation_of(path) in self._known_rotations or (file := self._open(path)) is None:
                    continue
                if current and file.inode == current.inode:  # rotated since it was opened above
                    file.close()
                    break
                self._known_rotations.add(rotation_of(path))
                # The first new rotation is the held file under its new name, unless that one is already deleted.
                if held and (file.is_compressed or file.inode == held.inode):
                    file.close()
                else:
                    self._files.append(file)
                held = None
        finally:
            self._files += [current] if current else []

    def _open(self, path: Path) -> LogFile | None:
        """Open a file, which may have been compressed since it was listed. Return None if it is gone."""
        for candidate in (path, path.with_name(f"{path.name}.gz")):
            with contextlib.suppress(FileNotFoundError):
                return LogFile(candidate, is_following=self._is_following)
        return None
