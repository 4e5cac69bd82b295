"""The log's files: a header, then frames without gaps. No I/O.

Each frame begins with its file's *salt*, a random number, and has a number of its own: so behind a damaged place the next whole
frame is found, and what is missing can be told.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, cast

from isal.isal_zlib import crc32

from sextant.foundation.recordscan import intact_records
from sextant.metrics.tsdb.core.errors import DamagedError

MAGIC: Final = b"sxtmlog\0"
VERSION: Final = 1
HEADER: Final = struct.Struct("<8sIIII")
"""Magic, version, salt, 0, CRC-32 of the bytes before."""
HEAD: Final = struct.Struct("<IIII")
"""Salt, CRC-32 of all that follows, bytes after the head, the frame's number from 0."""


def encode_header(salt: int) -> bytes:
    head = HEADER.pack(MAGIC, VERSION, salt, 0, 0)[:-4]
    return head + crc32(head).to_bytes(4, "little")


def decode_header(data: bytes, path: object) -> int:
    """Return the salt.

    Raises:
        DamagedError: this is no log, or one of another version.

    """
    if len(data) < HEADER.size or data[:8] != MAGIC:
        raise DamagedError(f"{path} is not a log of samples")
    _, version, salt, _, crc = HEADER.unpack_from(data)
    if crc32(data[: HEADER.size - 4]) != crc:
        raise DamagedError(f"{path}: the header's checksum is wrong")
    if version != VERSION:
        raise DamagedError(f"{path} has version {version} of the format; this program reads {VERSION}")
    return int(salt)


def encode_frame(salt: int, number: int, payload: bytes) -> bytes:
    tail = struct.pack("<II", len(payload), number)
    return struct.pack("<II", salt, crc32(payload, crc32(tail, salt))) + tail + payload


@dataclass(frozen=True, slots=True)
class Frame:
    """A frame that was found whole."""

    number: int
    start: int
    payload: memoryview

    @property
    def end(self) -> int:
        return self.start + HEAD.size + len(self.payload)


def frame_at(data: memoryview, start: int, salt: int) -> Frame | None:
    if start + HEAD.size > len(data):
        return None
    found, crc, size, number = HEAD.unpack_from(data, start)
    body = start + HEAD.size
    if found != salt or body + size > len(data):
        return None
    if crc32(data[body : body + size], crc32(data[start + 8 : body], salt)) != crc:
        return None
    return Frame(number, start, data[body : body + size])


def rescued_salt(data: memoryview) -> int | None:
    """Return the salt of a log whose header is damaged: the first frame has it too. None if the header is whole."""
    if crc32(data[: HEADER.size - 4]) == HEADER.unpack_from(data)[-1]:
        return None
    salt = int.from_bytes(data[HEADER.size : HEADER.size + 4], "little")
    return salt if frame_at(data, HEADER.size, salt) else None


def frames(data: memoryview, salt: int) -> Iterator[Frame]:
    """Return all frames that are whole, whatever lies between them."""
    raw, mark = cast("bytes", data.obj), salt.to_bytes(4, "little")  # or a memory map, which is searched alike
    return intact_records(raw, HEADER.size, mark, lambda at: frame_at(data, at, salt), lambda frame: frame.end)
