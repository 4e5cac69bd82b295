"""One file of the log: a header of 128 bytes, then frames, then zeros that wait to be overwritten.

A file grows until the next one begins, or is *sealed*: written as a whole, its end in its header. Files are created under
another name, synced and renamed, so one with a broken header is damaged, never unfinished.
"""

import os
import secrets
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from isal.isal_zlib import crc32

from sextant.foundation.recordscan import intact_records
from sextant.store.disk.frame import HEAD_BYTES, Frame, decode_head, is_whole, size_of
from sextant.store.errors import CorruptLogError
from sextant.store.log import Row

VERSION: Final = 1
HEADER_BYTES: Final = 128
BLOCK_BYTES: Final = 256 * 1024
"""Read at once. Reading lets other threads run, so none waits for longer than this much takes."""
SCRATCH_PREFIX: Final = ".snapshot."
"""Of the directories beside the log in which a snapshot is taken."""
OLDER_STORE: Final = "state.db"
"""The whole log of a store from before there were files of its own for it; taken over when the store is opened."""
_MAGIC: Final = b"sextant\0"
_HEADER: Final = struct.Struct("<8sIIIIQQQQQ")


class Header(NamedTuple):
    """What a file says of itself; numbers are those of frames in the whole log."""

    salt: int
    store: int
    """A random number that all files of a store have."""
    is_relaxed: int
    """1 if its frames were not synced one by one: after a power loss any of them may be missing."""
    first: int
    """The number of its first frame."""
    end: int = 0
    """Where its frames end, in bytes, if it is sealed."""
    next: int = 0
    """The number of the frame after it, if it is sealed: frames that were left out have numbers too."""
    swept: int = 0
    """Rows that were replaced or deleted before this one was written are not in it."""
    forgets: int = 0
    """Deletions before this row may have been left out, so the files before it must be swept as far."""

    def has_replaced(self, later: "Header") -> bool:
        """Whether the file was put in the place of several, that of ``later`` among them."""
        return self.first < later.first < self.next

    def encode(self) -> bytes:
        data = _HEADER.pack(_MAGIC, VERSION, *self)
        return (data + crc32(data).to_bytes(4, "little")).ljust(HEADER_BYTES, b"\0")


def decode_header(data: bytes, path: Path) -> Header:
    """Read a file's header.

    Raises:
        CorruptLogError: it is damaged, of another kind, or of a newer version.

    """
    if len(data) < HEADER_BYTES or not data.startswith(_MAGIC):
        raise CorruptLogError(f"{path} is not a file of a store's log")
    _, version, *fields = _HEADER.unpack_from(data)
    if crc32(data[: _HEADER.size]) != int.from_bytes(data[_HEADER.size : _HEADER.size + 4], "little"):
        raise CorruptLogError(f"{path}: the checksum of its header is wrong: the file is damaged")
    if version != VERSION:
        raise CorruptLogError(f"{path} has format version {version}; this program knows version {VERSION}")
    return Header(*fields)


def new_salt() -> int:
    return secrets.randbelow((1 << 32) - 1) + 1


class OpenFile:
    """A descriptor that is closed with its last user: a read goes on in a file that has been replaced."""

    __slots__ = ("descriptor",)

    def __init__(self, path: Path, flags: int = os.O_RDWR) -> None:
        self.descriptor = -1
        self.descriptor = os.open(path, flags | os.O_CLOEXEC, 0o600)

    def __del__(self) -> None:
        if self.descriptor >= 0:
            os.close(self.descriptor)


class Segment:
    """One file and, once its rows have been read, which of them are still needed.

    Where frames begin and how large rows are is kept in arrays, about 16 bytes for a row.
    """

    def __init__(self, path: Path, header: Header, file: OpenFile, size: int) -> None:
        self.path = path
        self.header = header
        self.file = file
        self.size = size
        """Where its frames end."""
        self.live_bytes = 0
        self.held_bytes = 0
        """Of what is not needed, and could not be left out when it was written."""
        self._rows = array("q")
        self._sizes = array("I")
        self._frame_rows = array("q")
        self._frame_starts = array("Q")

    @property
    def number(self) -> int:
        return int(self.path.stem)

    @property
    def is_sealed(self) -> bool:
        return self.header.end > 0

    def overlaps(self, low: int, high: int) -> bool:
        """Whether it has rows with ids from ``low`` to below ``high``."""
        return bool(self._rows) and self._rows[0] < high and self._rows[-1] >= low

    def add(self, start: int, rows: Sequence[Row]) -> None:
        """Note the rows of the frame that begins at ``start``."""
        if not rows:
            return
        sizes = [size_of(row) for row in rows]
        self._frame_rows.append(rows[0].id)
        self._frame_starts.append(start)
        self._rows.fromlist([row[0] for row in rows])
        self._sizes.fromlist(sizes)
        self.live_bytes += sum(sizes)

    def drop(self, rows: Sequence[int]) -> None:
        """Note that those of ``rows``, in order, that are in it are not needed any more."""
        if not self._rows:
            return
        for row in rows[bisect_left(rows, self._rows[0]) : bisect_right(rows, self._rows[-1])]:
            at = bisect_left(self._rows, row)
            if self._rows[at] == row:
                self.live_bytes -= self._sizes[at]
                self._sizes[at] = 0

    def needed(self) -> "array[int]":
        """Return for each row, in order, whether it is needed: its size, or 0."""
        return self._sizes[:]

    def dropped(self, needed: "array[int]") -> list[int]:
        """Return the rows that are not needed according to ``needed``."""
        return [row for row, size in zip(self._rows, needed, strict=False) if not size]

    def start_of(self, row: int) -> int:
        """Return where the frame begins that holds ``row``, or the first one after it."""
        at = bisect_right(self._frame_rows, row)
        return self._frame_starts[at - 1] if at else HEADER_BYTES

    def verified(self, end: int, start: int = HEADER_BYTES) -> Iterator[Frame]:
        """Yield the frames from ``start`` up to ``end``.

        Raises:
            CorruptLogError: there is something else in between.

        """
        for frame in self.frames(end, start):
            yield frame
            start = frame.end
        if start != end:
            raise CorruptLogError(f"{self.path} is damaged at byte {start}: what was written there cannot be read")

    def frames(self, end: int, start: int = HEADER_BYTES) -> Iterator[Frame]:
        """Yield the frames from ``start`` on, up to ``end`` or the first place that holds no whole one."""
        salt, block = self.header.salt, Block(self.file)
        while start < end:
            head = block.read(start, HEAD_BYTES)
            found = decode_head(head, salt)
            if found is None or found[1] > end - start - HEAD_BYTES:
                return
            crc, size, count, number = found
            body = block.read(start + HEAD_BYTES, size)
            if not is_whole(head, body, crc, salt):
                return
            frame = Frame(number, count, body, start)
            yield frame
            start = frame.end

    def has_frame_after(self, place: int, number: int) -> bool:
        """Whether a frame can be read that was written after the one with ``number``, which begins, or should, at ``place``."""
        salt, rest = self.header.salt.to_bytes(4, "little"), os.pread(self.file.descriptor, self.size - place, place)
        frames = intact_records(
            rest,
            HEAD_BYTES - 4,
            salt,
            lambda at: next(self.frames(self.size, place + at), None),
            lambda frame: frame.end - place,
            mark_offset=4,
        )
        return any(frame.number > number for frame in frames)  # a value may be a copy of earlier writes


class Block:
    """What was read of a file last."""

    def __init__(self, file: OpenFile) -> None:
        self._file = file
        self._data = b""
        self._start = 0

    def read(self, at: int, size: int) -> bytes:
        """Return ``size`` bytes, less at the file's end."""
        start = at - self._start
        if start < 0 or start + size > len(self._data):
            self._data = os.pread(self._file.descriptor, max(size, BLOCK_BYTES), at)
            self._start, start = at, 0
        return self._data[start : start + size]


def open_segment(path: Path, flags: int = os.O_RDWR) -> Segment:
    """Open a file of the log; one that is not sealed is taken to end where the file does."""
    file = OpenFile(path, flags)
    header = decode_header(os.pread(file.descriptor, HEADER_BYTES, 0), path)
    size = os.fstat(file.descriptor).st_size
    if header.end > size:
        raise CorruptLogError(f"{path} has {size} bytes of {header.end}: its end is missing")
    return Segment(path, header, file, header.end or size)
