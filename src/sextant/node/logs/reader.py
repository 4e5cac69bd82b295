"""Reading container logs in CRI format, across rotations: tail, since, limits, timestamps, follow.

A line is ``RFC3339Nano stdout|stderr P|F text``; P marks a piece of a longer line. Upstream: kubelet's
``kuberuntime/logs``.
"""

import gzip
import os
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from sextant.apimachinery.meta import parse_rfc3339
from sextant.foundation.clock import Clock
from sextant.foundation.lines import LineSplitter
from sextant.node.logs._history import attempts_before

POLL_SECONDS = 0.2
PIECE = 256 * 1024
TAIL_BLOCK = 64 * 1024


@dataclass(frozen=True, slots=True)
class LogOptions:
    """The options of a log request. ``tail_lines`` None means all lines; ``since`` is Unix time."""

    follow: bool = False
    timestamps: bool = False
    tail_lines: int | None = None
    since: float = 0.0
    limit_bytes: int | None = None
    stream: str = "All"
    all_runs: bool = False
    """Whether the logs that are left of earlier runs come first, as if they were rotated files."""


class LineFormatter:
    """Formats CRI log lines for output. Partial lines are joined, with a timestamp on the first part only."""

    def __init__(self, options: LogOptions) -> None:
        self._options = options
        self._is_fresh = True
        self._shown = 0

    @property
    def is_complete(self) -> bool:
        """Whether all ``tail_lines`` of a request without ``follow`` have been output.

        Lines written since the request are excluded.
        """
        return not self._options.follow and self._shown == self._options.tail_lines

    def format(self, lines: Iterable[bytes]) -> bytes:
        return b"".join(self._one(line) for line in lines)

    def _one(self, raw: bytes) -> bytes:
        """Format one line; return ``b""`` if it is filtered out or malformed."""
        options = self._options
        parts = raw.split(b" ", 3)
        if len(parts) < 3 or self.is_complete:
            return b""
        stamp, stream, tag = parts[:3]
        text = parts[3] if len(parts) == 4 else b""
        if options.stream != "All" and stream.decode(errors="replace").lower() != options.stream.lower():
            return b""
        if options.since and not self._is_recent(stamp):
            return b""
        is_partial = tag.startswith(b"P")
        shown = text if is_partial else text + b"\n"
        head = stamp + b" " if options.timestamps and self._is_fresh else b""
        self._is_fresh = not is_partial
        self._shown += not is_partial
        return head + shown

    def _is_recent(self, stamp: bytes) -> bool:
        try:
            return parse_rfc3339(stamp.decode()) >= self._options.since
        except ValueError:
            return False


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


def log_files(directory: Path, attempt: int) -> list[Path]:
    """Return a container instance's log files, oldest first: the rotated ones, then the current ``<attempt>.log``."""
    current = directory / f"{attempt}.log"
    return [*rotated_files(current), *([current] if current.exists() else [])]


def read_lines(path: Path) -> Iterator[bytes]:
    """Yield the complete lines of a plain or gzipped log file.

    If the file was compressed in the meantime, its ``.gz`` is read; if it was deleted, nothing is yielded.
    """
    packed = path.with_name(f"{path.name}.gz")
    if not path.exists():
        if not packed.exists():
            return
        path = packed
    with gzip.open(path, "rb") if path.suffix == ".gz" else path.open("rb") as file:
        for line in file:
            if line.endswith(b"\n"):
                yield line[:-1]


def tail_offset(path: Path, lines: int) -> tuple[int, int]:
    """Return the offset of the last ``lines`` complete lines, and how many were found.

    The parts of a split line count as one line.
    """
    if lines <= 0:
        return path.stat().st_size, 0
    with path.open("rb") as file:
        position, data = file.seek(0, os.SEEK_END), b""
        ends: list[int] = []
        while position > 0:
            step = min(TAIL_BLOCK, position)
            position -= step
            file.seek(position)
            data = file.read(step) + data
            ends = _full_line_ends(data, position == 0)
            if len(ends) > lines:
                return position + ends[-lines - 1], lines
    return 0, max(0, len(ends) - 1)


def _full_line_ends(data: bytes, is_start: bool) -> list[int]:
    """Return the offset after each full (tag F) CRI log line in ``data``.

    ``is_start`` says that ``data`` begins at the start of the file, so that its first line is not cut off.
    """
    ends, offset = ([0] if is_start else []), 0
    for index, line in enumerate(data.split(b"\n")[:-1]):
        offset += len(line) + 1
        is_cut = index == 0 and not is_start
        if is_cut or line.split(b" ", 3)[2:3] != [b"P"]:
            ends.append(offset)
    if offset and ends[-1:] != [offset]:
        ends.append(offset)  # the last line is not finished, and perhaps never will be
    return ends


def tail_text(directory: Path, attempt: int, options: LogOptions) -> bytes:
    """Return the last ``options.tail_lines`` lines of a container's log, formatted for output.

    ``directory`` is the container's log directory, and ``attempt`` the restart count of the instance to read.
    """
    past, offset = _tail_place(directory, attempt, options)
    formatter = LineFormatter(options)
    text = b"".join(formatter.format(lines) for lines in past)
    current = directory / f"{attempt}.log"
    if current.exists():
        text += formatter.format(Follower(current, offset).drain())
    return text


async def stream_log(
    directory: Path, attempt: int, options: LogOptions, clock: Clock, is_running: Callable[[], bool]
) -> AsyncIterator[bytes]:
    """Yield the formatted log ``<attempt>.log`` of the container log ``directory``, in chunks.

    With ``options.follow``, continue until ``is_running`` reports that the container has exited and all is read.
    """
    left = options.limit_bytes
    async for piece in _pieces(directory, attempt, options, clock, is_running):
        if left is not None:
            piece = piece[:left]  # noqa: PLW2901 - the limit cuts the piece
            left -= len(piece)
        if piece:
            yield piece
        if left == 0:
            return


async def _pieces(
    directory: Path, attempt: int, options: LogOptions, clock: Clock, is_running: Callable[[], bool]
) -> AsyncIterator[bytes]:
    past, offset = _tail_place(directory, attempt, options)
    current = directory / f"{attempt}.log"
    # opened before the past is read: a rotation meanwhile is then seen by the follower
    follower = Follower(current, offset) if current.exists() else None
    formatter = LineFormatter(options)
    for lines in past:
        for batch in _batches(lines):
            yield formatter.format(batch)
            await clock.sleep(0)
    while follower is not None:
        was_running = is_running()
        while not formatter.is_complete and (lines := follower.read()):
            yield formatter.format(lines)
        if not (options.follow and was_running):
            return
        await clock.sleep(POLL_SECONDS)


def _batches(lines: Iterable[bytes]) -> Iterator[list[bytes]]:
    batch, size = list[bytes](), 0
    for line in lines:
        batch.append(line)
        size += len(line)
        if size >= PIECE:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _tail_place(directory: Path, attempt: int, options: LogOptions) -> tuple[list[Iterable[bytes]], int]:
    """Locate the last ``options.tail_lines`` log lines, or all if None.

    Return the lines that are in rotated files, and the offset at which the rest begins in the current file.
    """
    current = directory / f"{attempt}.log"
    earlier = attempts_before(directory, attempt) if options.all_runs else []
    rotated = [path for run in earlier for path in log_files(directory, run)] + rotated_files(current)
    wanted = options.tail_lines
    if wanted is None:
        return [read_lines(path) for path in rotated], 0
    offset, found = tail_offset(current, wanted) if current.exists() else (0, 0)
    past: list[Iterable[bytes]] = []
    for path in reversed(rotated) if wanted > 0 and offset == 0 else ():
        lines = list(read_lines(path))
        keep = _last_lines(lines, wanted - found)
        found += sum(1 for line in keep if not _is_piece(line))
        past.insert(0, keep)
        if len(keep) < len(lines):
            break
    return past, offset


def _last_lines(lines: list[bytes], wanted: int) -> list[bytes]:
    """Return the last ``wanted`` lines with their partial entries. For 0, keep only a line split by rotation."""
    start = len(lines)
    while start > 0 and wanted >= 0:
        start -= 1
        if not _is_piece(lines[start]):
            wanted -= 1
    return lines if wanted >= 0 else lines[start + 1 :]


def _is_piece(line: bytes) -> bool:
    return line.split(b" ", 3)[2:3] == [b"P"]


class Follower:
    """Follows a growing log file across rotations, returning complete lines."""

    def __init__(self, path: Path, offset: int = 0) -> None:
        self._path = path
        self._splitter = LineSplitter()
        self._pending: list[Path] = []
        self._open(offset)

    def _open(self, offset: int = 0) -> None:
        while True:
            self._known = {rotation_of(file) for file in rotated_files(self._path)}
            self._file = self._path.open("rb")
            if self._known >= {rotation_of(file) for file in rotated_files(self._path)}:
                break  # no rotation in between: the file is the one after the known ones
            self._file.close()
        self._file.seek(offset)

    def read(self) -> list[bytes]:
        """Return the next complete log lines, or an empty list if there are none yet.

        A rotated file is read to its end before the next one.
        """
        data = self._file.read(PIECE)
        while not data and self._advance():
            data = self._file.read(PIECE)
        return self._splitter.feed(data)

    def drain(self) -> list[bytes]:
        """Read and return all complete log lines that are available now."""
        everything: list[bytes] = []
        while lines := self.read():
            everything += lines
        return everything

    def _advance(self) -> bool:
        """Switch to the next file, if this one was rotated and is no longer written to."""
        if not self._path.exists() or (not self._pending and not self._is_replaced()):
            return False
        if data := self._file.read(PIECE):  # written between our last read and the rotation
            self._file.seek(-len(data), os.SEEK_CUR)
            return True
        if not self._pending:
            fresh = [file for file in rotated_files(self._path) if rotation_of(file) not in self._known]
            # the first of them is the file just read
            self._known.update(rotation_of(file) for file in fresh)
            self._pending = [*fresh[1:], self._path]
        following = self._pending.pop(0)
        self._file.close()
        if following == self._path:
            self._open()
        else:
            self._file = gzip.open(following, "rb") if following.suffix == ".gz" else following.open("rb")  # type: ignore[assignment]  # noqa: SIM115 - kept open
        return True

    def _is_replaced(self) -> bool:
        here, there = self._path.stat(), os.fstat(self._file.fileno())
        return (here.st_ino, here.st_dev) != (there.st_ino, there.st_dev)

    def __del__(self) -> None:
        if hasattr(self, "_file"):
            self._file.close()
