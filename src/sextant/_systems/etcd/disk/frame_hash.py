"""etcd's HashKV, computed on the log's frames without making an object of each row. ``etcd.hashing`` defines it."""

from collections.abc import Callable, Iterable
from typing import Final

from librt.strings import BytesWriter, read_i32_le, read_i64_le
from mypy_extensions import i64

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._systems.etcd.disk.frame import OVERFLOW, ROW_BYTES, SLICE_ROWS, SUB_BYTES, Frame
from sextant._systems.etcd.hashing import write_key_value, write_place
from sextant._systems.etcd.log import TOMBSTONE
from sextant._systems.etcd.mvcc import MAX_SUB, SUB_BITS

_BUCKET: Final = b"key"


class _Cursor:
    """A row of a frame, as ``frame.ROW`` lays it out. ``advance`` moves to the first one, and then to each next."""

    def __init__(self, body: bytes) -> None:
        self.body = body
        self.start: i64 = 0
        self.key_end: i64 = 0
        self.value_end: i64 = 0
        self.end: i64 = 0
        self.revision: i64 = 0
        self.sub: i64 = 0
        self.is_tombstone = False

    def advance(self) -> None:
        body, start = self.body, self.end
        number = read_i64_le(body, start)
        kind: i64 = body[start + 40]
        self.start = start
        self.key_end = start + ROW_BYTES + i64(read_i32_le(body, start + 32))
        self.value_end = self.end = self.key_end + i64(read_i32_le(body, start + 36))
        self.revision = number >> SUB_BITS
        self.sub = number & (MAX_SUB - 1)
        if kind >= OVERFLOW:
            self.sub = i64(read_i32_le(body, self.value_end))
            self.end += SUB_BYTES
            kind -= OVERFLOW
        self.is_tombstone = kind == TOMBSTONE

    def key(self) -> bytes:
        return self.body[self.start + ROW_BYTES : self.key_end]

    def write_as_etcd(self, out: BytesWriter) -> None:
        """Append the row as etcd stores it: see ``hashing.etcd_change``."""
        body, start = self.body, self.start
        write_place(out, self.revision, self.sub, self.is_tombstone)
        if self.is_tombstone:
            write_key_value(out, self.key(), b"", 0, 0, 0, 0)
            return
        created, version = read_i64_le(body, start + 8), read_i64_le(body, start + 16)
        value, lease = body[self.key_end : self.value_end], read_i64_le(body, start + 24)
        write_key_value(out, self.key(), value, created, self.revision, version, lease)


def hash_frames(frames: Callable[[], Iterable[Frame]], compact_revision: int, revision: int) -> int:
    """Return what ``hashing.hash_keys`` returns for the rows of these frames."""
    kept: dict[bytes, tuple[int, int]] = {}
    if compact_revision:
        kept = _live_rows(frames(), revision) or _live_rows(frames(), compact_revision)
    crc, out = checksum(_BUCKET), BytesWriter()
    for frame in frames():
        row = _Cursor(frame.body)
        for number in range(frame.row_count):
            row.advance()
            if row.revision > revision:
                return checksum(out.getvalue(), crc)
            if row.revision > compact_revision or kept.get(row.key()) == (row.revision, row.sub):
                row.write_as_etcd(out)
            if len(out) > 1 << 16 or number % SLICE_ROWS == SLICE_ROWS - 1:  # ``checksum`` lets other threads run
                crc = checksum(out.getvalue(), crc)
                out.truncate(0)
    return checksum(out.getvalue(), crc)


def _live_rows(frames: Iterable[Frame], revision: int) -> dict[bytes, tuple[int, int]]:
    """Return the revision and sub-revision of each key's value at ``revision``."""
    newest: dict[bytes, tuple[int, int]] = {}
    for frame in frames:
        row = _Cursor(frame.body)
        for number in range(frame.row_count):
            row.advance()
            if row.revision > revision:
                return newest
            if row.is_tombstone:
                newest.pop(row.key(), None)
            else:
                newest[row.key()] = (row.revision, row.sub)
            if number % SLICE_ROWS == SLICE_ROWS - 1:
                checksum(b"")  # interpreted code, in which other threads get their turn
    return newest
