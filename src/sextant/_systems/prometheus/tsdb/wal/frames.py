"""WAL file framing: a header followed by contiguous frames.

Each frame starts with the file's random *salt* and has a sequence number. After a corrupt region, the reader can
therefore find the next intact frame and tell how many are missing.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, cast

from isal.isal_zlib import crc32

from sextant._shared.foundation.formats.recordscan import intact_records
from sextant._systems.prometheus.tsdb.core.errors import CorruptionError

MAGIC: Final = b"sxtmlog\0"
VERSION: Final = 1
HEADER: Final = struct.Struct("<8sIIII")
"""The WAL file header: magic bytes, version, salt, a zero field, and the CRC-32 of the preceding bytes."""
HEAD: Final = struct.Struct("<IIII")
"""Frame header: salt, CRC-32 of the rest, payload size, and sequence number from 0."""


def encode_header(salt: int) -> bytes:
    head = HEADER.pack(MAGIC, VERSION, salt, 0, 0)[:-4]
    return head + crc32(head).to_bytes(4, "little")


def decode_header(data: bytes, path: object) -> int:
    """Validate a WAL file's header and return its salt, the random marker that starts each frame.

    Raises:
        CorruptionError: the file is not a WAL file, or has another version.

    """
    if len(data) < HEADER.size or data[:8] != MAGIC:
        raise CorruptionError(f"{path} is not a log of samples")
    _, version, salt, _, crc = HEADER.unpack_from(data)
    if crc32(data[: HEADER.size - 4]) != crc:
        raise CorruptionError(f"{path}: the header's checksum is wrong")
    if version != VERSION:
        raise CorruptionError(f"{path} has version {version} of the format; this program reads {VERSION}")
    return int(salt)


def encode_frame(salt: int, number: int, payload: bytes) -> bytes:
    tail = struct.pack("<II", len(payload), number)
    return struct.pack("<II", salt, crc32(payload, crc32(tail, salt))) + tail + payload


@dataclass(frozen=True, slots=True)
class Frame:
    """One WAL record with its framing, whose checksum is valid."""

    number: int
    start: int
    payload: memoryview

    @property
    def end(self) -> int:
        return self.start + HEAD.size + len(self.payload)


def frame_at(data: memoryview, start: int, salt: int) -> Frame | None:
    if start + HEAD.size > len(data):
        return None
    frame_salt, crc, size, number = HEAD.unpack_from(data, start)
    payload_start = start + HEAD.size
    if frame_salt != salt or payload_start + size > len(data):
        return None
    if crc32(data[payload_start : payload_start + size], crc32(data[start + 8 : payload_start], salt)) != crc:
        return None
    return Frame(number, start, data[payload_start : payload_start + size])


def rescued_salt(data: memoryview) -> int | None:
    """Recover a WAL file's salt (its frame marker) from the first frame if the file header is corrupt.

    Return None if the header is intact.
    """
    if crc32(data[: HEADER.size - 4]) == HEADER.unpack_from(data)[-1]:
        return None
    salt = int.from_bytes(data[HEADER.size : HEADER.size + 4], "little")
    return salt if frame_at(data, HEADER.size, salt) else None


def frames(data: memoryview, salt: int) -> Iterator[Frame]:
    """Yield all intact frames of a WAL file's ``data``, skipping corrupt regions.

    ``salt`` is the file's random marker that starts each frame.
    """
    raw, mark = cast("bytes", data.obj), salt.to_bytes(4, "little")  # or a memory map, which is searched alike
    return intact_records(raw, HEADER.size, mark, lambda offset: frame_at(data, offset, salt), lambda frame: frame.end)
