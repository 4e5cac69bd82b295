"""Reads a Prometheus block into heads, a subset of the series at a time."""

import struct
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

import numpy as np

from sextant._shared.foundation.files import presence
from sextant._systems.prometheus.model.samples import ABSENT
from sextant._systems.prometheus.tsdb.core.errors import Corruption, CorruptionError
from sextant._systems.prometheus.tsdb.disk.sections import map_file
from sextant._systems.prometheus.tsdb.head.head import Head
from sextant._systems.prometheus.tsdb.prometheus.chunks import Samples, decode_chunks
from sextant._systems.prometheus.tsdb.prometheus.decoding import Decoder, checksums
from sextant._systems.prometheus.tsdb.prometheus.indexfile import IndexedSeries, IndexReader

CHUNKS_MAGIC: Final = 0x85BD40DD
TOMBSTONES_MAGIC: Final = 0x0130BA30
PART_CHUNKS: Final = 4_000
"""How many chunks, of 120 samples usually, are read at a time."""

type Report = Callable[[Corruption], None]
type Chunk = tuple[int, int, memoryview]
"""A chunk as series reference, encoding and data."""


def is_prometheus_block(directory: Path) -> bool:
    return all(presence.exists(directory / name) for name in ("meta.json", "index")) and presence.is_dir(
        directory / "chunks"
    )


def read_block(directory: Path, report: Report) -> Iterator[Head]:
    """Read a Prometheus block into in-memory heads, each holding the series of a few targets.

    Corrupt series and chunks are reported and skipped.

    Raises:
        CorruptionError: the index or the tombstones cannot be read.

    """
    files = [map_file(path) for path in sorted((directory / "chunks").iterdir()) if path.name.isdecimal()]
    deleted = read_tombstones(directory / "tombstones")
    index = IndexReader(directory / "index")
    # The series of a target share their timestamps, so they belong into one head.
    entries = sorted(
        (dict(labels).get("instance", ""), ref, chunk_count) for ref, labels, chunk_count in index.scan(report)
    )
    part: list[IndexedSeries] = []
    count = 0
    for series_read, (_, ref, chunk_count) in enumerate(entries, 1):
        part.append(index.series(ref))
        count += chunk_count
        if count >= PART_CHUNKS or series_read == len(entries):
            yield _load_head(directory, part, files, deleted, report)
            part, count = [], 0


def _load_head(
    directory: Path,
    series: Sequence[IndexedSeries],
    files: Sequence[memoryview],
    deleted: dict[int, list[tuple[int, int]]],
    report: Report,
) -> Head:
    head = Head()
    head.index.resolve([indexed.labels for indexed in series])
    chunks: list[Chunk] = []
    for ref, indexed in enumerate(series):
        for chunk_meta in indexed.chunks:
            try:
                decoder = Decoder(files[chunk_meta.file], chunk_meta.offset)
                size = decoder.uvarint()
                data = files[chunk_meta.file][decoder.at : decoder.at + 1 + size + 4]
                chunks.append((ref, data[0], data))
            except IndexError, struct.error:
                report(
                    Corruption(
                        str(directory / "chunks"),
                        chunk_meta.offset,
                        0,
                        f"file {chunk_meta.file + 1} has no chunk there",
                    )
                )
    add_samples(head, decode_chunks(_verified_chunks(chunks, str(directory / "chunks"), report)))
    for ref, indexed in enumerate(series):
        for start, end in deleted.get(indexed.ref, ()):
            head.delete(np.array([ref], np.int32), start, end)
    return head


def _verified_chunks(chunks: Sequence[Chunk], path: str, report: Report) -> list[Chunk]:
    """Verify the checksums of Prometheus chunks, and return the intact ones.

    Corruption is passed to ``report``, attributed to ``path``.
    """
    if not chunks:
        return []
    sizes = np.array([len(data) for _, _, data in chunks], np.int64)
    joined = np.frombuffer(b"".join(data for _, _, data in chunks), np.uint8)
    starts = np.cumsum(sizes) - sizes
    computed = checksums(joined, starts, sizes - 4)
    intact = []
    for (ref, encoding, data), checksum in zip(chunks, computed.tolist(), strict=True):
        if int.from_bytes(data[-4:], "big") == checksum:
            intact.append((ref, encoding, data[1:-4]))
        else:
            report(Corruption(path, 0, len(data), "the checksum of a chunk is wrong"))
    return intact


def add_samples(head: Head, samples: Samples) -> None:
    if len(samples.refs):
        samples.values[list(samples.histograms)] = ABSENT
        head.add_loose(samples.refs, samples.times, samples.values, samples.histograms)


def read_tombstones(path: Path) -> dict[int, list[tuple[int, int]]]:
    """Return the deleted time ranges by series reference.

    Raises:
        CorruptionError: the file is corrupt. Skipping it would bring deleted samples back.

    """
    if not path.exists():
        return {}
    data = path.read_bytes()
    header = TOMBSTONES_MAGIC.to_bytes(4, "big") + b"\x01"
    if not data.startswith(header):
        raise CorruptionError(f"{path} is not a file of tombstones")
    decoder = Decoder(data, len(header))
    if not decoder.has_checksum(len(data) - len(header) - 4):
        raise CorruptionError(f"{path}: its checksum is wrong")
    deleted: dict[int, list[tuple[int, int]]] = {}
    while decoder.at < len(data) - 4:
        deleted.setdefault(decoder.uvarint(), []).append((decoder.varint(), decoder.varint()))
    return deleted
