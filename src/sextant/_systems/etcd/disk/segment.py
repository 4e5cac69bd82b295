"""A log segment: a 128-byte header, then frames, then preallocated zeros.

A segment either grows until the next one starts or is *sealed*: written in one go, with its end in the header. Files
are created under a temporary name, synced and renamed, so a bad header means corruption, never an unfinished write.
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

from sextant._shared.foundation.formats.recordscan import intact_records
from sextant._shared.foundation.platform.files import open_private, pread
from sextant._systems.etcd.disk.frame import HEAD_BYTES, Frame, decode_head, is_whole, size_of
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.log import Row
from sextant._systems.etcd.mvcc import revision_of, row_id, stored_id, sub_of

VERSION: Final = 1
OVERFLOW_VERSION: Final = 2
"""The version of a segment that may hold overflow rows. Others keep ``VERSION``, so that older releases read them."""
HEADER_BYTES: Final = 128
BLOCK_BYTES: Final = 256 * 1024
"""The read block size. Other threads run during reads, so this bounds how long they wait."""
_FIRST_BLOCK_BYTES: Final = 4096
"""Blocks grow from this size, since a reader of one key needs one frame."""
SCRATCH_PREFIX: Final = ".snapshot."
"""The name prefix of the temporary directories in which snapshots are taken."""
OLDER_STORE: Final = "state.db"
"""The SQLite database of earlier releases, which is converted when the store is opened."""
_MAGIC: Final = b"sextant\0"
_HEADER: Final = struct.Struct("<8sIIIIQQQQQ")


class Header(NamedTuple):
    """A segment's header. Frame numbers count across the whole log."""

    salt: int
    store: int
    """A random id shared by all segments of a store."""
    is_relaxed: int
    """1 if the segment was written without an fsync per frame, so that a power loss may lose any of its frames."""
    first: int
    """The number of its first frame."""
    end: int = 0
    """For a sealed segment, the offset at which its frames end."""
    next: int = 0
    """For a sealed segment, the number of the next frame. Dropped frames keep their numbers."""
    swept: int = 0
    """The segment holds no rows that were overwritten or deleted before this row id."""
    forgets: int = 0
    """The row id below which tombstones may have been dropped from this segment.

    Earlier segments must have ``swept`` at least this high.
    """

    def has_replaced(self, later: Header) -> bool:
        """Whether this segment replaces the segment with the header ``later``, because a merge has combined them."""
        return self.store == later.store and self.first < later.first < self.next

    def encode(self, version: int = VERSION) -> bytes:
        data = _HEADER.pack(_MAGIC, version, *self)
        return (data + crc32(data).to_bytes(4, "little")).ljust(HEADER_BYTES, b"\0")


def decode_header(data: bytes, path: Path) -> Header:
    """Decode a segment file's header.

    Raises:
        CorruptLogError: the header is damaged, the file is not a log segment, or its version is too new.

    """
    if len(data) < HEADER_BYTES or not data.startswith(_MAGIC):
        raise CorruptLogError(f"{path} is not a file of a store's log")
    _, version, *fields = _HEADER.unpack_from(data)
    if crc32(data[: _HEADER.size]) != int.from_bytes(data[_HEADER.size : _HEADER.size + 4], "little"):
        raise CorruptLogError(f"{path}: the checksum of its header is wrong: the file is damaged")
    if version not in (VERSION, OVERFLOW_VERSION):
        raise CorruptLogError(f"{path} has format version {version}; this program knows up to {OVERFLOW_VERSION}")
    return Header(*fields)


def new_salt() -> int:
    return secrets.randbelow((1 << 32) - 1) + 1


class OpenFile:
    """A shared file descriptor, closed with its last reference, so that reads continue after a segment is replaced."""

    __slots__ = ("descriptor",)

    def __init__(self, path: Path, flags: int = os.O_RDWR) -> None:
        self.descriptor = -1
        self.descriptor = open_private(path, flags)

    def __del__(self) -> None:
        if self.descriptor >= 0:
            os.close(self.descriptor)


class Segment:
    """One segment file and, once it has been read, an index of its live rows.

    Frame offsets and row sizes are kept in arrays, at about 16 bytes per row.
    """

    def __init__(self, path: Path, header: Header, file: OpenFile, size: int, version: int = VERSION) -> None:
        self.path = path
        self.version = version
        self.header = header
        self.file = file
        self.size = size
        """The offset at which the frames end."""
        self.live_bytes = 0
        self.held_bytes = 0
        """Bytes of obsolete rows that could not be dropped when the segment was written."""
        self._rows = array("q")
        self._sizes = array("I")
        # by stored id, the sub-revisions of the overflow rows, which are the last in _rows with that id
        self._overflow: dict[int, array[int]] = {}
        self._frame_rows = array("q")
        self._frame_starts = array("Q")

    @property
    def number(self) -> int:
        return int(self.path.stem)

    @property
    def is_sealed(self) -> bool:
        return self.header.end > 0

    def overlaps(self, low: int, high: int) -> bool:
        """Whether the segment's row ids overlap the half-open range from ``low`` to ``high``."""
        return bool(self._rows) and self._rows[0] < high and self._rows[-1] >= low

    def add(self, start: int, rows: Sequence[Row]) -> None:
        """Add the next rows of the frame at offset ``start`` to the segment's index."""
        if not rows:
            return
        sizes = [size_of(row) for row in rows]
        self._frame_rows.append(stored_id(rows[0].id))
        self._frame_starts.append(start)
        self._rows.fromlist([row[0] if row[0] >= 0 else self._add_overflow(row[0]) for row in rows])
        self._sizes.fromlist(sizes)
        self.live_bytes += sum(sizes)

    def _add_overflow(self, row: int) -> int:
        stored = stored_id(row)
        if stored not in self._overflow:
            self._overflow[stored] = array("I")
        self._overflow[stored].append(sub_of(row))
        return stored

    def drop(self, rows: Sequence[int]) -> None:
        """Mark rows as obsolete in the segment's index.

        ``rows`` holds sorted row ids; those of other segments are ignored.
        """
        if not self._rows:
            return
        for row in rows[bisect_left(rows, self._rows[0]) : bisect_right(rows, self._rows[-1])]:
            at = bisect_left(self._rows, row)
            if self._id_at(at) == row:
                self._drop_at(at)
        for row in rows[: bisect_left(rows, 0)] if self._overflow else ():
            subs = self._overflow.get(stored_id(row))
            if subs is not None:
                from_end = len(subs) - bisect_left(subs, sub_of(row))
                if from_end and subs[-from_end] == sub_of(row):
                    self._drop_at(bisect_right(self._rows, stored_id(row)) - from_end)

    def _drop_at(self, at: int) -> None:
        self.live_bytes -= self._sizes[at]
        self._sizes[at] = 0

    def _id_at(self, at: int) -> int:
        stored = self._rows[at]
        subs = self._overflow.get(stored)
        if subs is None:
            return stored
        from_end = bisect_right(self._rows, stored) - at
        return stored if from_end > len(subs) else row_id(revision_of(stored), subs[-from_end])

    def needed(self) -> array[int]:
        """Return the size of each of the segment's rows, in order; 0 for an obsolete row."""
        return self._sizes[:]

    def dropped(self, needed: array[int], start: int = 0) -> list[int]:
        """Return the sorted ids of the segment's obsolete rows.

        ``needed`` holds the size of each of the segment's rows from the index ``start`` on, with 0 for an obsolete one.
        """
        return sorted(self._id_at(start + at) for at, size in enumerate(needed) if not size)

    def start_of(self, row: int) -> int:
        """Return the file offset of the frame at which to start scanning for row ids from ``row`` on."""
        at = bisect_right(self._frame_rows, row)
        return self._frame_starts[at - 1] if at else HEADER_BYTES

    def verified(self, end: int, start: int = HEADER_BYTES) -> Iterator[Frame]:
        """Yield the segment's frames between the file offsets ``start`` and ``end``, all of which must be intact.

        Raises:
            CorruptLogError: the range holds anything but valid frames.

        """
        for frame in self.frames(end, start):
            yield frame
            start = frame.end
        if start != end:
            raise CorruptLogError(f"{self.path} is damaged at byte {start}: what was written there cannot be read")

    def frames(self, end: int, start: int = HEADER_BYTES) -> Iterator[Frame]:
        """Yield the frames between the offsets ``start`` and ``end``, stopping at the first torn or invalid one."""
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
        """Whether the segment has a valid frame numbered above ``number`` after the file offset ``place``.

        ``place`` is where frame ``number`` was expected but could not be read. A later frame shows that this is
        corruption, not a torn last write.
        """
        salt, rest = self.header.salt.to_bytes(4, "little"), pread(self.file.descriptor, self.size - place, place)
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
    """A read buffer that holds the last block read from a file."""

    def __init__(self, file: OpenFile) -> None:
        self._file = file
        self._data = b""
        self._start = 0
        self._ahead = _FIRST_BLOCK_BYTES

    def read(self, at: int, size: int) -> bytes:
        """Return ``size`` bytes from offset ``at``, or fewer at the end of the file."""
        start = at - self._start
        if start < 0 or start + size > len(self._data):
            self._data = pread(self._file.descriptor, max(size, self._ahead), at)
            self._ahead = min(self._ahead * 4, BLOCK_BYTES)
            self._start, start = at, 0
        return self._data[start : start + size]


def open_segment(path: Path, flags: int = os.O_RDWR) -> Segment:
    """Open a log segment file with the ``os.open`` ``flags``, and read its header.

    A segment that is not sealed, so that its header records no end, is assumed to extend to the end of the file.
    """
    file = OpenFile(path, flags)
    data = pread(file.descriptor, HEADER_BYTES, 0)
    header = decode_header(data, path)
    version: int = _HEADER.unpack_from(data)[1]
    size = os.fstat(file.descriptor).st_size
    if header.end > size:
        raise CorruptLogError(f"{path} has {size} bytes of {header.end}: its end is missing")
    return Segment(path, header, file, header.end or size, version)
