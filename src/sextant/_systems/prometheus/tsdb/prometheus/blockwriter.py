"""Writes blocks in Prometheus' format."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, Final

import numpy as np

from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.samples import is_absent
from sextant._systems.prometheus.tsdb.core.merge import MergedSeriesSet
from sextant._systems.prometheus.tsdb.core.series_set import Source
from sextant._systems.prometheus.tsdb.disk.meta import BlockMeta, Compaction, Stats, encode_meta
from sextant._systems.prometheus.tsdb.disk.sections import create_file, sync_file
from sextant._systems.prometheus.tsdb.prometheus.blockfiles import CHUNKS_MAGIC
from sextant._systems.prometheus.tsdb.prometheus.chunks import Encoding
from sextant._systems.prometheus.tsdb.prometheus.decoding import checksums, encode_uvarint
from sextant._systems.prometheus.tsdb.prometheus.histograms import encode_histograms
from sextant._systems.prometheus.tsdb.prometheus.indexfile import ChunkMeta
from sextant._systems.prometheus.tsdb.prometheus.indexwriter import write_index
from sextant._systems.prometheus.tsdb.prometheus.xor_writer import encode_xor

CHUNK_SAMPLES: Final = 120
FILE_BYTES: Final = 512 << 20
PART_SERIES: Final = 4096

type Chunk = tuple[int, int, int, Encoding, bytes]
"""A chunk as series index, first and last timestamp, encoding and data."""


def write_prometheus_block(directory: Path, sources: Sequence[Source], start: int, end: int) -> BlockMeta | None:
    """Write the samples of ``sources`` (newest first) in [``start``, ``end``). Return None if there are none.

    ``directory`` is named after the block's ULID, and appears only once it is complete.
    """
    unfinished = directory.with_name(f"{directory.name}.tmp-for-creation")
    make_dir(unfinished / "chunks")
    merged = MergedSeriesSet(sources)
    all_ids = np.arange(merged.count)
    labels = merged.labels(all_ids) if merged.count else []
    order = sorted(all_ids.tolist(), key=labels.__getitem__)
    files = _ChunkFiles(unfinished / "chunks")
    series: list[tuple[Labels, list[ChunkMeta]]] = []
    samples = histograms = 0
    for offset in range(0, len(order), PART_SERIES):
        series_ids = order[offset : offset + PART_SERIES]
        part = _Part(merged, series_ids, start, end - 1)
        samples, histograms = samples + part.samples, histograms + part.histograms
        chunk_metas: list[list[ChunkMeta]] = [[] for _ in series_ids]
        for series_index, chunk_meta in files.write(sorted(part.chunks(), key=lambda chunk: chunk[:2])):
            chunk_metas[series_index].append(chunk_meta)
        series += [
            (labels[series_id], chunks) for series_id, chunks in zip(series_ids, chunk_metas, strict=True) if chunks
        ]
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

    def __init__(self, merged: MergedSeriesSet, series_ids: Sequence[int], start: int, end: int) -> None:
        index_of = {series_id: index for index, series_id in enumerate(series_ids)}
        self._histograms: dict[int, list[tuple[int, Histogram]]] = {}
        refs, times, values = [np.zeros(0, np.int64)], [np.zeros(0, np.int64)], [np.zeros(0)]
        for group in merged.read(start, end, np.array(series_ids, np.intp)):
            series_indexes = np.array([index_of[series_id] for series_id in group.numbers.tolist()], np.int64)
            is_present = ~is_absent(group.values)
            row, column = np.nonzero(is_present)
            refs.append(series_indexes[row])
            times.append(group.times[column])
            values.append(group.values[is_present])
            for series, by_time in group.histograms.items():
                series_histograms = self._histograms.setdefault(int(series_indexes[series]), [])
                series_histograms += [
                    (int(group.times[time_index]), histogram) for time_index, histogram in by_time.items()
                ]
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
            for series, histograms in self._histograms.items():
                # Chunks must not overlap, so a float chunk is cut wherever a histogram lies between its samples.
                first, last = np.searchsorted(self._refs, [series, series + 1])
                cuts = np.searchsorted(self._times[first:last], sorted(time for time, _ in histograms)) + first
                edges[cuts[(cuts > first) & (cuts < last)]] = True
            starts = np.flatnonzero(edges)
            sizes = np.diff(np.append(starts, count))
            chunk_counts = -(-sizes // CHUNK_SAMPLES)
            chunk_in_series = np.arange(chunk_counts.sum()) - np.repeat(
                np.cumsum(chunk_counts) - chunk_counts, chunk_counts
            )
            firsts = np.repeat(starts, chunk_counts) + chunk_in_series * CHUNK_SAMPLES
            counts = np.diff(np.append(firsts, count))
            data, ends = encode_xor(self._times, self._values, counts)
            begin = 0
            for first, size, end in zip(firsts.tolist(), counts.tolist(), ends.tolist(), strict=True):
                times = int(self._times[first]), int(self._times[first + size - 1])
                yield int(self._refs[first]), *times, Encoding.XOR, size.to_bytes(2, "big") + data[begin:end]
                begin = end
        for series, histograms in self._histograms.items():
            yield from self._histogram_chunks(series, sorted(histograms, key=lambda sample: sample[0]))

    def _histogram_chunks(self, series: int, histograms: Sequence[tuple[int, Histogram]]) -> Iterator[Chunk]:
        first, last = np.searchsorted(self._refs, [series, series + 1])
        float_times = self._times[first:last]
        groups = np.searchsorted(float_times, [time for time, _ in histograms])
        for group in np.unique(groups).tolist():
            part = [
                sample
                for sample, sample_group in zip(histograms, groups.tolist(), strict=True)
                if sample_group == group
            ]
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
        crcs = checksums(np.frombuffer(b"".join(bodies), np.uint8), np.cumsum(sizes) - sizes, sizes)
        for (series, first, last, _, data), body, crc in zip(chunks, bodies, crcs.tolist(), strict=True):
            file = self._open()
            chunk_meta = ChunkMeta(first, last, self._number, file.tell())
            file.write(encode_uvarint(len(data)) + body + crc.to_bytes(4, "big"))
            yield series, chunk_meta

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
