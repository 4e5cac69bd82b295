"""Writes blocks in Prometheus' format."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, Final

import numpy as np

from sextant.foundation.files import fsync_dir, make_dir
from sextant.metrics.model.samples import is_absent
from sextant.metrics.tsdb.core.merge import MergedSeriesSet
from sextant.metrics.tsdb.core.series_set import Source
from sextant.metrics.tsdb.disk.meta import BlockMeta, Compaction, Stats, encode_meta
from sextant.metrics.tsdb.disk.sections import create_file, sync_file
from sextant.metrics.tsdb.prometheus.blockfiles import CHUNKS_MAGIC
from sextant.metrics.tsdb.prometheus.chunks import Encoding
from sextant.metrics.tsdb.prometheus.decoding import checksums, encode_uvarint
from sextant.metrics.tsdb.prometheus.histograms import encode_histograms
from sextant.metrics.tsdb.prometheus.indexfile import ChunkMeta
from sextant.metrics.tsdb.prometheus.indexwriter import write_index
from sextant.metrics.tsdb.prometheus.xor_writer import encode_xor
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels

CHUNK_SAMPLES: Final = 120
FILE_BYTES: Final = 512 << 20
PART_SERIES: Final = 4096

Chunk = tuple[int, int, int, Encoding, bytes]
"""A chunk as series index, first and last timestamp, encoding and data."""


def write_prometheus_block(directory: Path, sources: Sequence[Source], start: int, end: int) -> BlockMeta | None:
    """Write the samples of ``sources`` (newest first) in [``start``, ``end``). Return None if there are none.

    ``directory`` is named after the block's ULID, and appears only once it is complete.
    """
    unfinished = directory.with_name(f"{directory.name}.tmp-for-creation")
    make_dir(unfinished / "chunks")
    found = MergedSeriesSet(sources)
    everyone = np.arange(found.count)
    labels = found.labels(everyone) if found.count else []
    order = sorted(everyone.tolist(), key=labels.__getitem__)
    files = _ChunkFiles(unfinished / "chunks")
    series: list[tuple[Labels, list[ChunkMeta]]] = []
    samples = histograms = 0
    for at in range(0, len(order), PART_SERIES):
        numbers = order[at : at + PART_SERIES]
        part = _Part(found, numbers, start, end - 1)
        samples, histograms = samples + part.samples, histograms + part.histograms
        places: list[list[ChunkMeta]] = [[] for _ in numbers]
        for place, written in files.write(sorted(part.chunks(), key=lambda chunk: chunk[:2])):
            places[place].append(written)
        series += [(labels[number], chunks) for number, chunks in zip(numbers, places, strict=True) if chunks]
    files.close()
    meta = None
    if series:
        write_index(unfinished / "index", series)
        first = min(chunks[0].first_time for _, chunks in series)
        last = max(chunks[-1].last_time for _, chunks in series)
        stats = Stats(samples, len(series), sum(len(chunks) for _, chunks in series), histograms)
        meta = BlockMeta(directory.name, first, last + 1, stats, Compaction())
        with create_file(unfinished / "meta.json") as file:
            file.write(encode_meta(meta))
            sync_file(file)
        fsync_dir(unfinished)
        unfinished.replace(directory)
        fsync_dir(directory.parent)
    else:
        for path in (unfinished / "chunks").iterdir():
            path.unlink()
        (unfinished / "chunks").rmdir()
        unfinished.rmdir()
    return meta


class _Part:
    """The samples of a subset of a block's series, which are encoded into chunks together."""

    def __init__(self, found: MergedSeriesSet, numbers: Sequence[int], start: int, end: int) -> None:
        place_of = {number: place for place, number in enumerate(numbers)}
        self._histograms: dict[int, list[tuple[int, Histogram]]] = {}
        refs, times, values = [np.zeros(0, np.int64)], [np.zeros(0, np.int64)], [np.zeros(0)]
        for joined in found.read(start, end, np.array(numbers, np.intp)):
            places = np.array([place_of[number] for number in joined.numbers.tolist()], np.int64)
            is_present = ~is_absent(joined.values)
            row, column = np.nonzero(is_present)
            refs.append(places[row])
            times.append(joined.times[column])
            values.append(joined.values[is_present])
            for series, by_time in joined.histograms.items():
                mine = self._histograms.setdefault(int(places[series]), [])
                mine += [(int(joined.times[at]), histogram) for at, histogram in by_time.items()]
        order = np.lexsort((np.concatenate(times), np.concatenate(refs)))
        self._refs = np.concatenate(refs)[order]
        self._times = np.concatenate(times)[order]
        self._values = np.concatenate(values)[order]
        self.histograms = sum(map(len, self._histograms.values()))
        self.samples = len(order) + self.histograms

    def chunks(self) -> Iterator[Chunk]:
        """Encode the series as chunks, and yield them in no particular order.

        The chunks of one series do not overlap.
        """
        count = len(self._refs)
        if count:
            edges = np.append(True, self._refs[1:] != self._refs[:-1])
            for series, found in self._histograms.items():
                # a chunk of floats must end where histograms lie in between
                first, last = np.searchsorted(self._refs, [series, series + 1])
                cuts = np.searchsorted(self._times[first:last], sorted(time for time, _ in found)) + first
                edges[cuts[(cuts > first) & (cuts < last)]] = True
            starts = np.flatnonzero(edges)
            sizes = np.diff(np.append(starts, count))
            chunks = -(-sizes // CHUNK_SAMPLES)
            within = np.arange(chunks.sum()) - np.repeat(np.cumsum(chunks) - chunks, chunks)
            firsts = np.repeat(starts, chunks) + within * CHUNK_SAMPLES
            counts = np.diff(np.append(firsts, count))
            data, ends = encode_xor(self._times, self._values, counts)
            begin = 0
            for first, size, end in zip(firsts.tolist(), counts.tolist(), ends.tolist(), strict=True):
                times = int(self._times[first]), int(self._times[first + size - 1])
                yield int(self._refs[first]), *times, Encoding.XOR, size.to_bytes(2, "big") + data[begin:end]
                begin = end
        for series, found in self._histograms.items():
            yield from self._histogram_chunks(series, sorted(found, key=lambda one: one[0]))

    def _histogram_chunks(self, series: int, found: Sequence[tuple[int, Histogram]]) -> Iterator[Chunk]:
        first, last = np.searchsorted(self._refs, [series, series + 1])
        floats = self._times[first:last]
        groups = np.searchsorted(floats, [time for time, _ in found])
        for group in np.unique(groups).tolist():
            part = [one for one, mine in zip(found, groups.tolist(), strict=True) if mine == group]
            for begin, end, data in encode_histograms(part):
                yield series, begin, end, Encoding.FLOAT_HISTOGRAM, data


class _ChunkFiles:
    """The writer of a Prometheus block's numbered chunk segment files."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._number = -1
        self._file: BinaryIO | None = None

    def write(self, chunks: Sequence[Chunk]) -> Iterator[tuple[int, ChunkMeta]]:
        """Write chunks, and yield each one's series index and location."""
        if not chunks:
            return
        bodies = [bytes((encoding,)) + data for _, _, _, encoding, data in chunks]
        sizes = np.array([len(body) for body in bodies], np.int64)
        found = checksums(np.frombuffer(b"".join(bodies), np.uint8), np.cumsum(sizes) - sizes, sizes)
        for (series, first, last, _, data), body, crc in zip(chunks, bodies, found.tolist(), strict=True):
            file = self._open()
            place = ChunkMeta(first, last, self._number, file.tell())
            file.write(encode_uvarint(len(data)) + body + crc.to_bytes(4, "big"))
            yield series, place

    def _open(self) -> BinaryIO:
        if self._file is None or self._file.tell() > FILE_BYTES - (1 << 20):
            self.close()
            self._number += 1
            self._file = create_file(self._directory / f"{self._number + 1:06}")
            self._file.write(CHUNKS_MAGIC.to_bytes(4, "big") + b"\x01" + bytes(3))
        return self._file

    def close(self) -> None:
        if self._file is not None:
            sync_file(self._file)
            self._file.close()
            self._file = None
