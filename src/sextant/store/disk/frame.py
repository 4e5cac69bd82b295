"""The binary encoding of log frames.

A frame is the unit of durability: a 24-byte header, its rows, then its metadata (ledger) changes. All numbers are
little-endian. The checksum covers the segment's random *salt*, which also marks the start of a frame, so data copied
from another file or left over on disk is never taken for a valid frame.
"""

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from isal.isal_zlib import crc32

from sextant.store.errors import CorruptLogError
from sextant.store.log import Row

HEAD: Final = struct.Struct("<IIIIQ")
"""The frame header: CRC-32 of the rest, salt, body length, row count, and the frame's sequence number."""
ROW: Final = struct.Struct("<qqqqIIB")
"""A row header: id, create revision, version, lease, key length, value length, kind. Key and value follow."""
HEAD_BYTES: Final = 24
ROW_BYTES: Final = 41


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
    for row_id, key, value, created, version, lease, kind in rows:
        pieces.append(ROW.pack(row_id, created, version, lease, len(key), len(value), kind))
        pieces.append(key)
        pieces.append(value)
    pieces.append(change)
    frame = bytearray().join(pieces)
    HEAD.pack_into(frame, 0, 0, salt, len(frame) - HEAD_BYTES, len(rows), number)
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
    body, at = frame.body, 0
    rows: list[Row] = []
    try:
        for _ in range(frame.row_count):
            row_id, created, version, lease, key_size, value_size, kind = ROW.unpack_from(body, at)
            start = at + ROW_BYTES
            middle = start + key_size
            at = middle + value_size
            rows.append(Row(row_id, body[start:middle], body[middle:at], created, version, lease, kind))
    except struct.error as exc:
        raise CorruptLogError(f"frame {frame.number} does not hold its rows") from exc
    return rows, body[at:]


def size_of(row: Row) -> int:
    """Return a row's encoded size in bytes."""
    return ROW_BYTES + len(row[1]) + len(row[2])
