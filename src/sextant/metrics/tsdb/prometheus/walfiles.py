"""Reads Prometheus' WAL segments: records split into fragments, in pages of 32 KiB."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import cramjam
import numpy as np
import zstandard

from sextant.metrics.tsdb.core.errors import Corruption
from sextant.metrics.tsdb.disk.sections import map_file
from sextant.metrics.tsdb.prometheus.decoding import checksums

PAGE_BYTES: Final = 32 << 10
MAX_RECORD_BYTES: Final = 256 << 20
_HEAD_BYTES: Final = 7
_FULL: Final = 1
_FIRST: Final = 2
_LAST: Final = 4
_SNAPPY: Final = 0x08
_ZSTD: Final = 0x10


def read_records(directory: Path, report: Callable[[Corruption], None]) -> Iterator[bytes]:
    """Yield the records of a Prometheus WAL, starting with its newest checkpoint.

    Corrupt records are reported and skipped.
    """
    if not directory.is_dir():
        return
    checkpoints = sorted(
        path for path in directory.glob("checkpoint.*") if path.is_dir() and path.suffix[1:].isdecimal()
    )
    first = 0
    if checkpoints:
        newest = max(checkpoints, key=lambda path: int(path.suffix[1:]))
        first = int(newest.suffix[1:]) + 1
        yield from _files(newest, 0, report)
    yield from _files(directory, first, report)


def _files(directory: Path, first: int, report: Callable[[Corruption], None]) -> Iterator[bytes]:
    paths = sorted((path for path in directory.iterdir() if path.name.isdecimal()), key=lambda path: int(path.name))
    for path in paths:
        if int(path.name) >= first and path.stat().st_size:
            yield from _read_file(path, report)


def _read_file(path: Path, report: Callable[[Corruption], None]) -> Iterator[bytes]:
    data = map_file(path)
    fragments = list(_fragments(data))
    starts = np.array([at + _HEAD_BYTES for at, _ in fragments], np.int64)
    sizes = np.array([size for _, size in fragments], np.int64)
    found = checksums(np.frombuffer(data, np.uint8), starts, sizes).tolist()
    pieces: list[memoryview] = []
    damaged_page = -1
    for (at, size), checksum in zip(fragments, found, strict=True):
        start = at + _HEAD_BYTES
        if at // PAGE_BYTES == damaged_page:
            continue
        if checksum != int.from_bytes(data[at + 3 : start], "big"):
            rest = PAGE_BYTES - at % PAGE_BYTES
            report(Corruption(str(path), at, rest, "a record's checksum is wrong; the rest of the page is left out"))
            damaged_page = at // PAGE_BYTES
            pieces = []
            continue
        kind = data[at] & 7
        if kind in (_FULL, _FIRST):
            pieces = []
        pieces.append(data[start : start + size])
        if kind in (_FULL, _LAST):
            yield _unpacked(b"".join(pieces), data[at])


def _fragments(data: memoryview) -> Iterator[tuple[int, int]]:
    """Yield the offset and length of each fragment whose header is plausible."""
    at = 0
    while at + _HEAD_BYTES <= len(data):
        left = PAGE_BYTES - at % PAGE_BYTES
        size = int.from_bytes(data[at + 1 : at + 3], "big")
        if left < _HEAD_BYTES or not data[at] & 7:
            # the rest of the page is empty
            at += left
            continue
        size = min(size, left - _HEAD_BYTES, len(data) - at - _HEAD_BYTES)
        yield at, size
        at += _HEAD_BYTES + size


def _unpacked(record: bytes, head: int) -> bytes:
    if head & _SNAPPY:
        return bytes(cramjam.snappy.decompress_raw(record))
    if head & _ZSTD:
        return zstandard.ZstdDecompressor().decompress(record, max_output_size=MAX_RECORD_BYTES)
    return record
