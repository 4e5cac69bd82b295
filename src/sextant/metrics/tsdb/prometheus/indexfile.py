"""Reads the index of a Prometheus block: its series and the locations of their chunks."""

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from sextant.metrics.tsdb.core.errors import CorruptionError
from sextant.metrics.tsdb.disk.sections import map_file
from sextant.metrics.tsdb.prometheus.decoding import Decoder
from sextant.prometheus.model.labels import Labels

MAGIC: Final = 0xBAAAD700
TOC_BYTES: Final = 52


class ChunkMeta(NamedTuple):
    """A chunk's first and last timestamp, its segment file (counted from 0) and its offset there."""

    first_time: int
    last_time: int
    file: int
    offset: int


class IndexedSeries(NamedTuple):
    """A series in the index, with the reference that tombstones use."""

    ref: int
    labels: Labels
    chunks: tuple[ChunkMeta, ...]


def read_index(path: Path) -> Iterator[IndexedSeries]:
    """Yield the series of a version 1 or 2 index, in order.

    Raises:
        CorruptionError: the file is not an index, or is corrupt.

    """
    data = map_file(path)
    if len(data) < 5 + TOC_BYTES or int.from_bytes(data[:4], "big") != MAGIC:
        raise CorruptionError(f"{path} is not an index of Prometheus")
    version = data[4]
    if version not in (1, 2):
        raise CorruptionError(f"{path} has version {version}; this program reads 1 and 2")
    try:
        yield from _series(data, version)
    except (IndexError, struct.error, KeyError) as exc:
        raise CorruptionError(f"{path} is damaged: {exc}") from exc


def _series(data: memoryview, version: int) -> Iterator[IndexedSeries]:
    toc = Decoder(data, len(data) - TOC_BYTES)
    symbols_at, series_at, *others = (toc.number(8) for _ in range(6))
    end = min(offset for offset in (*others, len(data) - TOC_BYTES) if offset > series_at)
    symbols = _symbols(data, symbols_at, version)
    decoder = Decoder(data, series_at)
    while decoder.at < end:
        if version == 2:
            # each series begins at a multiple of 16
            decoder.at += -decoder.at % 16
        start = decoder.at
        if start >= end:
            return
        size = decoder.uvarint()
        if not size:
            continue
        last = decoder.at + size
        yield _one_series(decoder, start // 16 if version == 2 else start, symbols)
        if decoder.at != last:
            raise IndexError(f"the series at {start} does not end where it should")
        decoder.at = last + 4


def _symbols(data: memoryview, at: int, version: int) -> dict[int, str]:
    """Read the symbol table at offset ``at`` of a Prometheus index, and return the strings by symbol reference.

    A reference is a sequence number, or a file offset if the index ``version`` is 1.
    """
    decoder = Decoder(data, at + 4)
    symbols = {}
    for number in range(decoder.number(4)):
        place = decoder.at
        symbols[number if version == 2 else place] = decoder.text()
    return symbols


def _one_series(decoder: Decoder, ref: int, symbols: dict[int, str]) -> IndexedSeries:
    uvarint = decoder.uvarint
    labels = tuple([(symbols[uvarint()], symbols[uvarint()]) for _ in range(uvarint())])
    chunks = []
    last_time = place = 0
    for number in range(uvarint()):
        first_time = last_time + uvarint() if number else decoder.varint()
        last_time = first_time + uvarint()
        place = place + decoder.varint() if number else uvarint()
        chunks.append(ChunkMeta(first_time, last_time, place >> 32, place & 0xFFFFFFFF))
    return IndexedSeries(ref, labels, tuple(chunks))
