"""The kubelet's log reading of 0.4.0 and earlier, on top of ``cri._logs``."""

import weakref
from collections.abc import Iterator
from contextlib import closing
from itertools import chain
from pathlib import Path

from sextant.cri._logs.entries import is_partial
from sextant.cri._logs.files import LogFile, LogReader

PIECE = 256 * 1024
TAIL_BLOCK = 64 * 1024


def read_lines(path: Path) -> Iterator[bytes]:
    """Yield the complete lines of a plain or gzipped log file, or of its ``.gz`` if it has been compressed."""
    if existing := next(filter(Path.exists, (path, path.with_name(f"{path.name}.gz"))), None):
        with closing(LogFile(existing, is_following=True)) as file:
            yield from chain.from_iterable(iter(file.read, []))


def tail_offset(path: Path, lines: int) -> tuple[int, int]:
    """Return the offset of the last ``lines`` lines, and how many were found. The parts of a line count as one."""
    if lines <= 0:
        return path.stat().st_size, 0
    with closing(LogFile(path)) as file:
        backwards = file.lines_backwards()
        (offset, _), found = next(backwards), 0
        for start, line in backwards:
            if not (found and is_partial(line)):
                if found == lines:
                    break
                found += 1
            offset = start
    return offset, found


class Follower(LogReader):
    """Follows a growing log file from ``offset`` on, across rotations."""

    def __init__(self, path: Path, offset: int = 0) -> None:
        path.stat()  # a missing file is an error here
        super().__init__(path, is_following=True)
        self._start_at(self._files[-1], offset)
        weakref.finalize(self, _close_all, self._files)

    def drain(self) -> list[bytes]:
        return list(chain.from_iterable(iter(self.read, [])))


def _close_all(files: list[LogFile]) -> None:
    for file in files:
        file.close()
