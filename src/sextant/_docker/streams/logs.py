"""Reads a container's log, which has all of its runs. See docs/format/docker.md.

An entry is a line ``TIME STREAM TAG TEXT``. The first three fields have fixed widths, so times compare as bytes.
As in Docker, an entry is one message, also if it is a part of a long line.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO
from urllib.parse import quote_plus

from sextant._docker.times import SECOND
from sextant.foundation.clock import Clock, timeout
from sextant.foundation.jsonio import JSONMapping
from sextant.foundation.regex import Regex
from sextant.runtime.monitor.log import STREAM_NAMES

Message = tuple[int, bytes]
"""A stream's number, and the text."""

_PIECE_BYTES = 1 << 17
_POLL_SECONDS = 0.05
_TIME_END = len("2006-01-02T15:04:05.000000000Z")
_TEXT_START = _TIME_END + len(" stdout F ")
_LINE_ENDS = {b"F": b"\n", b"P": b""}
_LATEST_TIME = (1 << 63) - 1


@dataclass(frozen=True, slots=True)
class LogQuery:
    """Which messages to read. A ``tail`` of None and times of 0 set no limit. ``details`` precedes each text."""

    streams: tuple[int, ...]
    tail: int | None = None
    since: int = 0
    until: int = 0
    has_timestamps: bool = False
    details: bytes = b""


async def read_log(
    path: Path, query: LogQuery, clock: Clock, run_ended: asyncio.Event | None = None
) -> AsyncGenerator[list[Message], None]:
    """Yield batches of messages: those that the log has now, or with ``run_ended`` all until that is set."""
    selector = _Selector(query)
    with contextlib.closing(_Files(path, is_following=run_ended is not None)) as files:
        if query.tail is not None:
            await asyncio.to_thread(files.seek_tail, query.tail)
        while not selector.is_past_until:
            is_complete = run_ended is None or run_ended.is_set()
            if files.has_more() and (entries := await asyncio.to_thread(files.read)):
                if messages := selector.select(entries):
                    yield messages
            elif run_ended is None or is_complete:
                return
            else:
                with contextlib.suppress(TimeoutError):
                    async with timeout(clock, _POLL_SECONDS):
                        await run_ended.wait()


class _Selector:
    """Turns entries into the messages that a query asks for. Entries that a power loss has damaged are skipped."""

    def __init__(self, query: LogQuery) -> None:
        self._query = query
        self._since = _format_time(query.since)
        self._until = _format_time(query.until or _LATEST_TIME)
        self._kinds = {
            b" %b %b " % (STREAM_NAMES[stream], tag): (stream, line_end)
            for stream in query.streams
            for tag, line_end in _LINE_ENDS.items()
        }
        self.is_past_until = False

    def select(self, entries: list[bytes]) -> list[Message]:
        messages = []
        details, has_timestamps = self._query.details, self._query.has_timestamps
        for line in entries:
            entry = line.lstrip(
                b"\0"
            )  # a power loss can leave zeros at the file's end, and the next entry follows them
            time = entry[:_TIME_END]
            kind = self._kinds.get(entry[_TIME_END:_TEXT_START])
            if kind is None or time < self._since:
                continue
            if time > self._until:
                self.is_past_until = True
                break
            stream, line_end = kind
            prefix = time + b" " + details if has_timestamps else details
            messages.append((stream, prefix + entry[_TEXT_START:] + line_end))
        return messages


def _format_time(nanoseconds: int) -> bytes:
    seconds, rest = divmod(min(max(nanoseconds, 0), _LATEST_TIME), SECOND)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{rest:09d}Z".encode()


class _Files:
    """The unread files of a log, oldest first. They are held open, so that rotation and removal take nothing away."""

    def __init__(self, path: Path, *, is_following: bool) -> None:
        self._path = path
        self._is_following = is_following
        self._files = _open_files(path)
        self._sizes = {file: _size(file) for file in self._files}
        """As they were at the request."""

    def close(self) -> None:
        for file in self._files:
            file.close()

    def seek_tail(self, count: int) -> None:
        """Skip all but the last ``count`` entries."""
        missing = count + 1  # the line end before the first of them counts too
        for file in reversed(self._files):
            position = self._sizes[file]
            while position and missing:
                start = file.seek(max(0, position - _PIECE_BYTES))
                skipped, *rest = file.read(position - start).rsplit(b"\n", missing)
                missing -= len(rest)
                position = start if missing else start + len(skipped) + 1
            file.seek(position)

    def has_more(self) -> bool:
        if self._is_following and not any(map(self._unread, self._files[1:])) and self._is_rotated():
            self._add_newer_files()
        return any(self._unread(file) > 0 for file in self._files)

    def read(self) -> list[bytes]:
        """Return the next whole entries, or none at the end."""
        while True:
            file = self._files[0]
            size = min(_PIECE_BYTES, max(0, self._unread(file)))
            *entries, incomplete = file.read(size).split(b"\n")
            if len(incomplete) == _PIECE_BYTES:  # no entry is that long
                continue
            file.seek(-len(incomplete), os.SEEK_CUR)
            if entries or len(self._files) == 1:
                return entries
            self._files.pop(0).close()

    def _unread(self, file: BinaryIO) -> int:
        return (_size(file) if self._is_following else self._sizes[file]) - file.tell()

    def _is_rotated(self) -> bool:
        try:
            current = self._path.stat()
        except FileNotFoundError:
            return False
        return not self._files or current.st_ino != _inode(self._files[-1])

    def _add_newer_files(self) -> None:
        found = _open_files(self._path)
        held = {_inode(file) for file in self._files}
        known = max((count for count, file in enumerate(found, 1) if _inode(file) in held), default=0)
        for file in found[:known]:
            file.close()
        self._files += found[known:]


def _open_files(path: Path) -> list[BinaryIO]:
    """Open a log's files, oldest first. The current one is opened first, so that a rotation leaves no gap."""
    current = _open(path)
    files = []
    for file in filter(None, map(_open, sorted(path.parent.glob(f"{path.name}.*")))):
        if current and _inode(file) == _inode(current):
            file.close()
            break
        files.append(file)
    return [*files, current] if current else files


def _open(path: Path) -> BinaryIO | None:
    try:
        return path.open("rb")
    except FileNotFoundError:
        return None


def _size(file: BinaryIO) -> int:
    return os.fstat(file.fileno()).st_size


def _inode(file: BinaryIO) -> int:
    return os.fstat(file.fileno()).st_ino


def details(config: JSONMapping, host_config: JSONMapping) -> str:
    """Return the labels and variables that the options select, as ``docker logs --details`` shows them."""
    options = host_config["LogConfig"]["Config"]
    variables = dict(entry.split("=", 1) for entry in config.get("Env") or () if "=" in entry)
    selected: dict[str, str] = {}
    for option, values in (("labels", config.get("Labels") or {}), ("env", variables)):
        names = options.get(option, "").split(",")
        if pattern := options.get(f"{option}-regex"):
            names += filter(Regex(pattern).search, values)
        selected |= {name: values[name] for name in names if name in values}
    return ",".join(f"{quote_plus(name)}={quote_plus(value)}" for name, value in sorted(selected.items()))
