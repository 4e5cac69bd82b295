"""Defragmentation: merges log segments into one sealed segment without their obsolete rows."""

import os
from array import array
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.platform.files import pwritev, sync
from sextant._shared.foundation.syscalls import pwritev_durably
from sextant._systems.etcd.disk.frame import SLICE_ROWS, decode_rows, encode_frame, row_slices, size_of
from sextant._systems.etcd.disk.segment import (
    HEADER_BYTES,
    OVERFLOW_VERSION,
    VERSION,
    Header,
    OpenFile,
    Segment,
    new_salt,
    open_segment,
)
from sextant._systems.etcd.log import TOMBSTONE, Row
from sextant._systems.etcd.mvcc import stored_id

BATCH_BYTES = 256 * 1024
"""The number of bytes copied at a time. Other threads run between batches."""
NO_ROW = (1 << 63) - 1
"""A sentinel greater than every row id."""


class SegmentView(NamedTuple):
    """A point-in-time view of a segment's live rows, used as input to defragmentation.

    An obsolete tombstone is dropped if its row id is below ``forgets``, or if its key was created in the segments that
    are rewritten. Any other may still hide a row in an earlier segment.
    """

    segment: Segment
    size: int
    needed: array[int]
    """The size of each of the segment's rows, in order; 0 for an obsolete row."""
    forgets: int

    def rows(self) -> Iterable[list[Row]]:
        """Yield the live rows, in slices."""
        return _kept_rows([self])


def _kept_rows(parts: Sequence[SegmentView]) -> Iterator[list[Row]]:
    """Yield the live rows of adjacent segments, and the tombstones that may hide a row before them, in slices."""
    first_revision = 0
    created_here: set[bytes] = set()

    def may_hide(obsolete: Row, forgets: int) -> bool:
        if obsolete.kind != TOMBSTONE:
            if forgets != NO_ROW and obsolete.create_revision > first_revision:
                created_here.add(obsolete.key)
            return False
        if obsolete.key in created_here:  # all that it hides goes with it
            created_here.remove(obsolete.key)
            return False
        return stored_id(obsolete.id) >= forgets

    for part in parts:
        needed = iter(part.needed)
        for frame in part.segment.verified(part.size):
            for rows in row_slices(frame):
                first_revision = first_revision or rows[0].revision
                yield [row for row in rows if next(needed) or may_hide(row, part.forgets)]


def view_of(segment: Segment, forgets: int = NO_ROW) -> SegmentView:
    """Take a point-in-time view of the live rows of ``segment``, as input to defragmentation.

    Obsolete tombstones with a row id below ``forgets`` are left out. The call must be quick, because it blocks the
    log's writer.
    """
    return SegmentView(segment, segment.size, segment.needed(), forgets)


class SealedSegmentWriter:
    """Writes a new sealed (complete and immutable) log segment at ``path``, which must not exist."""

    def __init__(self, path: Path, header: Header) -> None:
        self._file = OpenFile(path, os.O_RDWR | os.O_CREAT | os.O_EXCL)
        self._header = header
        self._version = VERSION
        self._number = header.first
        self._end = HEADER_BYTES
        self._rows: list[Row] = []
        self._bytes = 0

    def add(self, rows: Iterable[Row]) -> None:
        for row in rows:
            self._rows.append(row)
            self._bytes += size_of(row)
            if row.id < 0:
                self._version = OVERFLOW_VERSION
        if self._bytes >= BATCH_BYTES:
            self.flush()

    def flush(self, change: bytes = b"") -> None:
        """Write the rows added since the last flush as one log frame, with the encoded metadata ``change``, if any."""
        frame = encode_frame(self._header.salt, self._number, self._rows, change)
        write_all(self._file, [frame], self._end)
        self._number += 1
        self._end += len(frame)
        self._rows, self._bytes = [], 0

    def seal(self, following: int | None = None) -> None:
        """Finish the segment: write the remaining rows and the final header, and fsync the file.

        ``following`` is the number of the first frame after this segment. Pass it if frames were dropped; None
        continues this segment's own numbering.
        """
        if self._rows:
            self.flush()
        header = self._header._replace(end=self._end, next=self._number if following is None else following)
        write_all(self._file, [header.encode(self._version)], 0)
        sync(self._file.descriptor)


def rewrite(parts: Sequence[SegmentView], following: int, swept: int, path: Path) -> Segment:
    """Merge the live rows of the adjacent segments ``parts`` into a new segment at ``path``, and return it indexed.

    ``following`` is the number of the first frame after the parts. ``swept`` goes into the new header: the row id below
    which all obsolete rows have been dropped.
    """
    first = parts[0].segment.header
    target = SealedSegmentWriter(
        path, Header(new_salt(), first.store, 0, first.first, swept=swept, forgets=parts[0].forgets)
    )
    for rows in _kept_rows(parts):
        target.add(rows)
    target.seal(following)
    segment = open_segment(path)
    for frame in segment.verified(segment.size):
        segment.add(frame.start, decode_rows(frame)[0])
    for part in parts:
        for start in range(0, len(part.needed), SLICE_ROWS):
            segment.drop(part.segment.dropped(part.needed[start : start + SLICE_ROWS], start))
    segment.held_bytes = segment.size - HEADER_BYTES - segment.live_bytes
    return segment


def write_all(
    file: OpenFile, pieces: Sequence[bytes | bytearray | memoryview], at: int, *, durably: bool = False
) -> None:
    """Write the byte strings ``pieces`` consecutively to ``file``, starting at offset ``at``.

    With ``durably``, they are on the disk on return (RWF_DSYNC); otherwise they may be only in the page cache. A short
    write is continued, since only the next attempt reports its cause, such as a full disk.
    """
    left = sum(map(len, pieces))
    write = pwritev_durably if durably else pwritev
    while left:
        written = write(file.descriptor, pieces, at)
        left, at = left - written, at + written
        if left:
            pieces = [b"".join(pieces)[written:]]
