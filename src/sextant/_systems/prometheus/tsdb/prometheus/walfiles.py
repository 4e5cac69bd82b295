"""Reads Prometheus' WAL segments: records split into fragments, in pages of 32 KiB."""

import struct
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import Final

import cramjam
import zstandard

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.crc32c import checksum
from sextant._systems.prometheus.tsdb.core.errors import Corruption

PAGE_BYTES: Final = 32 << 10
MAX_RECORD_BYTES: Final = 256 << 20
_HEADER: Final = struct.Struct(">BHI")
"""A fragment's flags, length and checksum."""
_HEADER_BYTES: Final = _HEADER.size
_FULL: Final = 1
_FIRST: Final = 2
_LAST: Final = 4
_SNAPPY: Final = 0x08
_SNAPPY_PREFIX_BYTES: Final = 11
_ZSTD: Final = 0x10


def segments(directory: Path) -> list[Path]:
    """Return the segment files of a WAL in replay order: the newest checkpoint's, then those that follow it."""
    if not presence.is_dir(directory):
        return []
    checkpoints = [path for path in directory.glob("checkpoint.*") if path.is_dir() and path.suffix[1:].isdecimal()]
    if not checkpoints:
        return _numbered_segments(directory, 0)
    newest = max(checkpoints, key=lambda path: int(path.suffix[1:]))
    return [*_numbered_segments(newest, 0), *_numbered_segments(directory, int(newest.suffix[1:]) + 1)]


def _numbered_segments(directory: Path, first: int) -> list[Path]:
    paths = [path for path in directory.iterdir() if path.name.isdecimal() and int(path.name) >= first]
    return sorted(paths, key=lambda path: int(path.name))


def read_segment(
    path: Path, report: Callable[[Corruption], None], kinds: Container[int] | None = None
) -> Iterator[bytes]:
    """Yield the records of one segment, holding one page and one record in memory. Corruption is reported.

    If ``kinds`` are given, records that are seen to have another type without decompressing them are left out.
    """
    fragments: list[bytes] = []
    with path.open("rb") as file:
        for page_number, page in enumerate(iter(lambda: file.read(PAGE_BYTES), b"")):
            for offset, flags, stored_checksum, fragment in _fragments(page):
                kind = flags & 7
                if checksum(fragment) != stored_checksum:
                    reason = "a record's checksum is wrong; the rest of the page is left out"
                    report(Corruption(str(path), page_number * PAGE_BYTES + offset, PAGE_BYTES - offset, reason))
                    fragments = []
                    break
                if kind in (_FULL, _FIRST):
                    fragments = [fragment]
                elif fragments:  # otherwise the record began in a damaged page
                    fragments.append(fragment)
                if fragments and kind in (_FULL, _LAST):
                    record = b"".join(fragments)
                    if kinds is None or _may_be_of(kinds, record, flags):
                        yield _decompress(record, flags)
                    fragments = []


def _fragments(page: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """Yield the offset, flags, stored checksum and data of each fragment, up to where the page is empty."""
    offset, last_offset = 0, len(page) - _HEADER_BYTES
    while offset <= last_offset and page[offset] & 7:
        flags, size, stored_checksum = _HEADER.unpack_from(page, offset)
        start = offset + _HEADER_BYTES
        yield offset, flags, stored_checksum, page[start : start + size]
        offset = start + size


def _may_be_of(kinds: Container[int], record: bytes, flags: int) -> bool:
    """Look at a Snappy record's first byte, which follows its size as a varint and the header of a literal."""
    if not flags & _SNAPPY or len(record) < _SNAPPY_PREFIX_BYTES:
        return True
    tag_at = 1
    while tag_at < 5 and record[tag_at - 1] >= 0x80:
        tag_at += 1
    length_bytes = max((record[tag_at] >> 2) - 59, 0)
    return record[tag_at + 1 + length_bytes] in kinds


def _decompress(record: bytes, flags: int) -> bytes:
    if flags & _SNAPPY:
        return bytes(cramjam.snappy.decompress_raw(record))
    if flags & _ZSTD:
        return zstandard.ZstdDecompressor().decompress(record, max_output_size=MAX_RECORD_BYTES)
    return record
