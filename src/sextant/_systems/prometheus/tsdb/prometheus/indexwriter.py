"""Writes the index of a Prometheus block."""

from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO, Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.tsdb.disk.sections import create_file, sync_file
from sextant._systems.prometheus.tsdb.prometheus.decoding import checksums, encode_uvarint, encode_varint
from sextant._systems.prometheus.tsdb.prometheus.indexfile import MAGIC, ChunkMeta

_ALIGNMENT: Final = 16

type Series = tuple[Labels, Sequence[ChunkMeta]]


def write_index(path: Path, series: Sequence[Series]) -> None:
    """Write the index file of a Prometheus block. ``series`` holds the labels and chunk locations of each series.

    The series must be sorted by labels, and the chunks of each by time.
    """
    texts = sorted({text for labels, _ in series for pair in labels for text in pair}, key=str.encode)
    symbol_refs = {text: number for number, text in enumerate(texts)}
    with create_file(path) as file:
        file.write(MAGIC.to_bytes(4, "big") + b"\x02")
        symbols_at = file.tell()
        _write_section(file, len(texts), b"".join(map(_encode_string, texts)))
        _pad(file, _ALIGNMENT)
        series_at = file.tell()
        refs = _write_series(file, series, symbol_refs)
        labels_at = file.tell()
        postings_at, table_at = _write_postings(file, series, refs)
        toc = b"".join(
            offset.to_bytes(8, "big") for offset in (symbols_at, series_at, labels_at, 0, postings_at, table_at)
        )
        file.write(toc + checksum(toc).to_bytes(4, "big"))
        sync_file(file)


def _encode_string(text: str) -> bytes:
    data = text.encode()
    return encode_uvarint(len(data)) + data


def _pad(file: BinaryIO, alignment: int) -> None:
    file.write(bytes(-file.tell() % alignment))


def _write_section(file: BinaryIO, count: int, body: bytes) -> None:
    """Write a section that begins with its size and the number of its entries."""
    content = count.to_bytes(4, "big") + body
    file.write(len(content).to_bytes(4, "big") + content + checksum(content).to_bytes(4, "big"))


def _write_series(file: BinaryIO, series: Sequence[Series], symbol_refs: dict[str, int]) -> NDArray[np.uint32]:
    """Write the series section of a Prometheus index. ``symbol_refs`` maps strings to their symbol references.

    Return the series references: their file offsets divided by the alignment.
    """
    bodies = [_series_body(labels, chunks, symbol_refs) for labels, chunks in series]
    sizes = np.array([len(body) for body in bodies], np.int64)
    joined = np.frombuffer(b"".join(bodies), np.uint8)
    crcs = checksums(joined, np.cumsum(sizes) - sizes, sizes).astype(">u4").tobytes()
    refs = np.zeros(len(series), np.uint32)
    for index, body in enumerate(bodies):
        refs[index] = file.tell() // _ALIGNMENT
        entry = encode_uvarint(len(body)) + body + crcs[4 * index : 4 * index + 4]
        file.write(entry + bytes(-len(entry) % _ALIGNMENT))
    return refs


def _series_body(labels: Labels, chunks: Sequence[ChunkMeta], symbol_refs: dict[str, int]) -> bytes:
    fields = [encode_uvarint(len(labels))]
    for name, value in labels:
        fields += (encode_uvarint(symbol_refs[name]), encode_uvarint(symbol_refs[value]))
    fields.append(encode_uvarint(len(chunks)))
    last_time = last_chunk_ref = 0
    for chunk_index, chunk in enumerate(chunks):
        chunk_ref = chunk.file << 32 | chunk.offset
        if chunk_index:
            fields.append(encode_uvarint(chunk.first_time - last_time))
        else:
            fields.append(encode_varint(chunk.first_time))
        fields.append(encode_uvarint(chunk.last_time - chunk.first_time))
        fields.append(encode_varint(chunk_ref - last_chunk_ref) if chunk_index else encode_uvarint(chunk_ref))
        last_time, last_chunk_ref = chunk.last_time, chunk_ref
    return b"".join(fields)


def _write_postings(file: BinaryIO, series: Sequence[Series], refs: NDArray[np.uint32]) -> tuple[int, int]:
    """Write the postings, and return their offset and that of the postings offset table."""
    postings: dict[tuple[str, str], list[int]] = {("", ""): list(range(len(series)))}
    for index, (labels, _) in enumerate(series):
        for pair in labels:
            postings.setdefault(pair, []).append(index)
    _pad(file, 4)
    postings_at = file.tell()
    entries = []
    for (name, value), indexes in sorted(postings.items(), key=lambda item: (item[0][0].encode(), item[0][1].encode())):
        entries.append(b"\x02" + _encode_string(name) + _encode_string(value) + encode_uvarint(file.tell()))
        _write_section(file, len(indexes), refs[indexes].astype(">u4").tobytes())
    table_at = file.tell()
    _write_section(file, len(entries), b"".join(entries))
    return postings_at, table_at
