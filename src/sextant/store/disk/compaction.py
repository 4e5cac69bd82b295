"""Sealed files: several files of the log as one, without what is not needed any more."""

import os
from array import array
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from sextant.store.disk.frame import decode_rows, encode_frame, size_of
from sextant.store.disk.segment import HEADER_BYTES, Header, OpenFile, Segment, new_salt, open_segment
from sextant.store.log import TOMBSTONE, Row

BATCH_BYTES = 256 * 1024
"""Copied at once; other threads run in between."""
NO_ROW = (1 << 63) - 1
"""Comes after every row."""


class Part(NamedTuple):
    """A file as it was at some moment, without what was not needed then.

    Of deletions only those are left out that come before row ``forgets``: a later one may hide a row in a file before this
    one, which would be there again without it.
    """

    segment: Segment
    size: int
    needed: "array[int]"
    """Of each row, in order: 0 if it is not needed."""
    forgets: int

    def rows(self) -> Iterable[list[Row]]:
        """Yield what is kept of each frame."""
        needed = iter(self.needed)
        for frame in self.segment.verified(self.size):
            rows, _ = decode_rows(frame)
            yield [row for row in rows if next(needed) or (row.kind == TOMBSTONE and row.id >= self.forgets)]


def part_of(segment: Segment, forgets: int = NO_ROW) -> Part:
    """Note how ``segment`` is now. Quick: the writer waits."""
    return Part(segment, segment.size, segment.needed(), forgets)


class SealedFile:
    """A file being written at ``path``, which must not exist."""

    def __init__(self, path: Path, header: Header) -> None:
        self._file = OpenFile(path, os.O_RDWR | os.O_CREAT | os.O_EXCL)
        self._header = header
        self._number = header.first
        self._end = HEADER_BYTES
        self._rows: list[Row] = []
        self._bytes = 0

    def add(self, rows: Iterable[Row]) -> None:
        for row in rows:
            self._rows.append(row)
            self._bytes += size_of(row)
        if self._bytes >= BATCH_BYTES:
            self.flush()

    def flush(self, change: bytes = b"") -> None:
        """Write the rows added, and a change of the ledger, as a frame."""
        frame = encode_frame(self._header.salt, self._number, self._rows, change)
        write_all(self._file, [frame], self._end)
        self._number += 1
        self._end += len(frame)
        self._rows, self._bytes = [], 0

    def seal(self, following: int | None = None) -> None:
        """Make the file whole and durable. ``following`` is the number of the log's next frame, if some were left out."""
        if self._rows:
            self.flush()
        header = self._header._replace(end=self._end, next=self._number if following is None else following)
        write_all(self._file, [header.encode()], 0)
        os.fsync(self._file.descriptor)


def rewrite(parts: Sequence[Part], following: int, swept: int, path: Path) -> Segment:
    """Write what is kept of neighbouring files to the new file ``path`` and return it, its rows noted.

    ``following`` is the number of the frame after them; ``swept`` the row before which everything dead has been dropped.
    """
    first = parts[0].segment.header
    target = SealedFile(path, Header(new_salt(), first.store, 0, first.first, swept=swept, forgets=parts[0].forgets))
    for part in parts:
        for rows in part.rows():
            target.add(rows)
    target.seal(following)
    segment = open_segment(path)
    for frame in segment.verified(segment.size):
        segment.add(frame.start, decode_rows(frame)[0])
    for part in parts:
        segment.drop(part.segment.dropped(part.needed))
    segment.held_bytes = segment.size - HEADER_BYTES - segment.live_bytes
    return segment


def write_all(
    file: OpenFile, pieces: Sequence[bytes | bytearray | memoryview], at: int, *, durably: bool = False
) -> None:
    """Write ``pieces`` one after another: a system may take less at once, and says why only when asked again."""
    left = sum(map(len, pieces))
    flags = os.RWF_DSYNC if durably else 0
    while left:
        written = os.pwritev(file.descriptor, pieces, at, flags)
        left, at = left - written, at + written
        if left:
            pieces = [b"".join(pieces)[written:]]
