"""Reads the index of a Prometheus block: its series and the locations of their chunks."""

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError
from sextant._systems.prometheus.tsdb.disk.sections import map_file
from sextant._systems.prometheus.tsdb.prometheus.decoding import Decoder

MAGIC: Final = 0xBAAAD700
TOC_BYTES: Final = 52
_MAX_SERIES_BYTES: Final = 16 << 20
"""A longer entry is taken for damage without computing its checksum. This is room for a million chunks."""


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


class IndexReader:
    """Random access to the series of a version 1 or 2 index. Only the symbol table is held in memory.

    Every method raises ``CorruptionError`` if the file is not an index, or is corrupt.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._data = data = map_file(path)
        if len(data) < 5 + TOC_BYTES or int.from_bytes(data[:4], "big") != MAGIC:
            raise CorruptionError(f"{path} is not an index of Prometheus")
        version = data[4]
        if version not in (1, 2):
            raise CorruptionError(f"{path} has version {version}; this program reads 1 and 2")
        self._alignment = 16 if version == 2 else 1
        """A series' reference is its offset divided by this number."""
        with self._decoding():
            toc = Decoder(data, len(data) - TOC_BYTES)
            if not toc.has_checksum(TOC_BYTES - 4):
                raise CorruptionError(f"{path}: the checksum of its table of contents is wrong")
            symbols_at, self._start, *other_offsets = (toc.number(8) for _ in range(6))
            self._end = min(offset for offset in (*other_offsets, len(data) - TOC_BYTES) if offset > self._start)
            table = Decoder(data, symbols_at)
            if not table.has_checksum(table.number(4)):
                raise CorruptionError(f"{path}: the checksum of its symbol table is wrong")
            self._symbols = _symbols(data, symbols_at, version)

    def scan(self, report: Callable[[Corruption], None] | None = None) -> Iterator[tuple[int, Labels, int]]:
        """Yield each series' reference, labels and number of chunks, without decoding the chunks' locations.

        With ``report``, series with a wrong checksum are reported and skipped.
        """
        decoder, is_in_damage = Decoder(self._data, self._start), False
        with self._decoding():
            while (start := decoder.at + -decoder.at % self._alignment) < self._end:
                decoder.at = start
                if not (size := decoder.uvarint()):
                    continue
                if size <= _MAX_SERIES_BYTES and decoder.has_checksum(size):
                    next_offset, is_in_damage = decoder.at + size + 4, False
                    yield start // self._alignment, _labels(decoder, self._symbols), decoder.uvarint()
                    decoder.at = next_offset
                elif report is None:
                    raise CorruptionError(f"{self._path}: the checksum of the series at {start} is wrong")
                elif not is_in_damage:  # the size cannot be trusted, so the next series is searched for
                    is_in_damage = True
                    report(Corruption(str(self._path), start, 0, "series with a wrong checksum are left out"))

    def series(self, ref: int) -> IndexedSeries:
        decoder = Decoder(self._data, ref * self._alignment)
        with self._decoding():
            end = decoder.uvarint() + decoder.at
            series = _read_series(decoder, ref, self._symbols)
            if decoder.at != end:
                raise IndexError(f"the series at {ref * self._alignment} does not end where it should")
        return series

    @contextmanager
    def _decoding(self) -> Iterator[None]:
        try:
            yield
        except (IndexError, struct.error, KeyError) as exc:
            raise CorruptionError(f"{self._path} is damaged: {exc}") from exc


def _symbols(data: memoryview, table_offset: int, version: int) -> dict[int, str]:
    """Read the symbol table at ``table_offset`` of a Prometheus index, and return the strings by symbol reference.

    A reference is a sequence number, or a file offset if the index ``version`` is 1.
    """
    decoder = Decoder(data, table_offset + 4)
    symbols = {}
    for number in range(decoder.number(4)):
        offset = decoder.at
        symbols[number if version == 2 else offset] = decoder.text()
    return symbols


def _labels(decoder: Decoder, symbols: dict[int, str]) -> Labels:
    uvarint = decoder.uvarint
    return tuple([(symbols[uvarint()], symbols[uvarint()]) for _ in range(uvarint())])


def _read_series(decoder: Decoder, ref: int, symbols: dict[int, str]) -> IndexedSeries:
    uvarint = decoder.uvarint
    labels = _labels(decoder, symbols)
    chunks = []
    last_time = chunk_ref = 0
    for chunk_index in range(uvarint()):
        first_time = last_time + uvarint() if chunk_index else decoder.varint()
        last_time = first_time + uvarint()
        chunk_ref = chunk_ref + decoder.varint() if chunk_index else uvarint()
        chunks.append(ChunkMeta(first_time, last_time, chunk_ref >> 32, chunk_ref & 0xFFFFFFFF))
    return IndexedSeries(ref, labels, tuple(chunks))
