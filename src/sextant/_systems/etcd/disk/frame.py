"""The binary encoding of log frames.

A frame is the unit of durability: a 24-byte header, its rows, then its metadata (ledger) changes. All numbers are
little-endian. The checksum covers the segment's random *salt*, which also marks the start of a frame, so data copied
from another file or left over on disk is never taken for a valid frame.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from isal.isal_zlib import crc32

from sextant._shared.foundation.tuples import maker
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.log import Row
from sextant._systems.etcd.mvcc import revision_of, row_id, stored_id, sub_of

HEAD: Final = struct.Struct("<IIIIQ")
"""The frame header: CRC-32 of the rest, salt, body length, row count, and the frame's sequence number."""
ROW: Final = struct.Struct("<qqqqIIB")
"""A row header: id, create revision, version, lease, key length, value length, kind. Key and value follow."""
HEAD_BYTES: Final = 24
ROW_BYTES: Final = 41
SLICE_ROWS: Final = 4000
"""How many rows of a large frame are handled in one call: compiled code lets no other thread run meanwhile."""
MAX_BODY_BYTES: Final = (1 << 32) - 1
OVERFLOW: Final = 0x80
"""Set in the kind of an overflow row, whose sub-revision follows its value."""
SUB_BYTES: Final = 4
_row: Final = maker(Row)


class Frame(NamedTuple):
    """A log frame, the unit of durability, that was read completely and has a valid checksum."""

    number: int
    row_count: int
    body: bytes
    start: int
    """The frame's offset in its segment."""

    @property
    def end(self) -> int:
        return self.start + HEAD_BYTES + len(self.body)


def encode_frame(salt: int, number: int, rows: Sequence[Row], change: bytes = b"") -> bytearray:
    pieces = [bytes(HEAD_BYTES)]
    _encode_rows(rows, pieces)
    pieces.append(change)
    return finish_frame(bytearray().join(pieces), salt, number, len(rows))


def encode_rows(rows: Sequence[Row]) -> bytes:
    pieces: list[bytes] = []
    _encode_rows(rows, pieces)
    return b"".join(pieces)


def _encode_rows(rows: Sequence[Row], pieces: list[bytes]) -> None:
    for number, key, value, created, version, lease, kind in rows:
        if number >= 0:
            pieces.append(ROW.pack(number, created, version, lease, len(key), len(value), kind))
            pieces.append(key)
            pieces.append(value)
        else:
            head = ROW.pack(stored_id(number), created, version, lease, len(key), len(value), kind | OVERFLOW)
            pieces.extend((head, key, value, sub_of(number).to_bytes(SUB_BYTES, "little")))


def finish_frame(frame: bytearray, salt: int, number: int, row_count: int) -> bytearray:
    """Fill in the header of ``frame``, which has room for it before its body."""
    HEAD.pack_into(frame, 0, 0, salt, len(frame) - HEAD_BYTES, row_count, number)
    frame[:4] = crc32(memoryview(frame)[4:], salt).to_bytes(4, "little")
    return frame


def decode_head(head: bytes, salt: int) -> tuple[int, int, int, int] | None:
    """Decode a log frame's header into checksum, body length, row count and frame number.

    Returns None if ``head`` is incomplete or lacks ``salt``, the random number that marks the frames of one segment.
    """
    if len(head) < HEAD_BYTES:
        return None
    crc, found, size, count, number = HEAD.unpack(head)
    return (crc, size, count, number) if found == salt else None


def is_whole(head: bytes, body: bytes, crc: int, salt: int) -> bool:
    return crc32(body, crc32(head[4:], salt)) == crc


def decode_rows(frame: Frame) -> tuple[list[Row], bytes]:
    """Return a frame's rows and its encoded metadata change."""
    rows, end = _decode_rows(frame, 0, frame.row_count)
    return rows, frame.body[end:]


def row_slices(frame: Frame) -> Iterator[list[Row]]:
    """Yield a frame's rows, at most ``SLICE_ROWS`` at a time."""
    at = 0
    for done in range(0, frame.row_count, SLICE_ROWS):
        rows, at = _decode_rows(frame, at, min(SLICE_ROWS, frame.row_count - done))
        yield rows


def _decode_rows(frame: Frame, at: int, count: int) -> tuple[list[Row], int]:
    body = frame.body
    rows: list[Row] = []
    try:
        for _ in range(count):
            number, created, version, lease, key_size, value_size, kind = ROW.unpack_from(body, at)
            start = at + ROW_BYTES
            middle = start + key_size
            at = middle + value_size
            value = body[middle:at]
            if kind >= OVERFLOW:
                number = row_id(revision_of(number), int.from_bytes(body[at : at + SUB_BYTES], "little"))
                kind -= OVERFLOW
                at += SUB_BYTES
            rows.append(_row((number, body[start:middle], value, created, version, lease, kind)))
    except struct.error as exc:
        raise CorruptLogError(f"frame {frame.number} does not hold its rows") from exc
    return rows, at


def size_of(row: Row) -> int:
    """Return a row's encoded size in bytes."""
    return ROW_BYTES + len(row[1]) + len(row[2]) + (SUB_BYTES if row[0] < 0 else 0)
