"""Encodes stored series as Prometheus chunks, in batches of one size however the storage groups them."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import HistogramColumns
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.arrays import ranges, run_lengths, run_starts
from sextant._systems.prometheus.model.samples import SeriesGroup, is_absent
from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.prometheus.chunks import Encoding
from sextant._systems.prometheus.tsdb.prometheus.histograms import encode_packed
from sextant._systems.prometheus.tsdb.prometheus.xor_writer import encode_xor

CHUNK_SAMPLES: Final = 120
_BATCH_SAMPLES: Final = 1 << 16
_BATCH_SERIES: Final = 512

Chunk = tuple[int, int, int, bytes]
"""A chunk as its first timestamp, last timestamp, encoding and data."""


def chunked_series(groups: Iterable[SeriesGroup]) -> Iterator[tuple[Labels, list[Chunk]]]:
    """Yield each series, in the order of ``groups``, with its chunks in time order. Series may share that list."""
    batch = _Batch()
    for group in groups:
        first = 0
        while first < len(group.labels):
            end = min(first + batch.room_for(len(group.times)), len(group.labels))
            batch.add(group, first, end)
            first = end
            if batch.is_full:
                yield from batch.encoded()
                batch = _Batch()
    yield from batch.encoded()


class _Batch:
    """Series whose floats are encoded together. A *run* is those floats of a series that no histogram divides."""

    def __init__(self) -> None:
        self._labels: list[Labels] = []
        self._chunks: list[list[Chunk]] = []
        self._times: list[Times] = []
        self._values: list[Values] = []
        self._run_series: list[int] = []
        self._run_sizes: list[int] = []
        self._cells = 0

    @property
    def is_full(self) -> bool:
        return self._cells >= _BATCH_SAMPLES or len(self._labels) >= _BATCH_SERIES

    def room_for(self, samples: int) -> int:
        """Return how many series with so many samples each fill the batch."""
        return min(_BATCH_SERIES - len(self._labels), (_BATCH_SAMPLES - self._cells) // max(samples, 1) + 1)

    def add(self, group: SeriesGroup, first: int, end: int) -> None:
        values = group.values[first:end]
        is_present = ~is_absent(values)
        self._cells += values.size
        self._labels += group.labels[first:end]
        if values.size and not group.histograms and is_present.all():
            self._add_gapless(group.times, values)
            return
        self._times.append(np.broadcast_to(group.times, values.shape)[is_present])
        self._values.append(values[is_present])
        for row, count in enumerate(is_present.sum(axis=1).tolist()):
            if histograms := group.histograms.get(first + row):
                self._add_mixed(group.times, np.flatnonzero(is_present[row]), histograms)
            else:
                self._run_series.append(len(self._chunks))
                self._run_sizes.append(count)
                self._chunks.append([])

    def _add_gapless(self, times: Times, values: Values) -> None:
        """Add series with a float at each time. Those that stay at the same value, often 0, share their chunks."""
        bits = values.view(np.uint64)
        is_constant = (bits == bits[:, :1]).all(axis=1).tolist()
        by_constant: dict[int, list[Chunk]] = {}
        encoded_rows = []
        for row, first_bits in enumerate(bits[:, 0].tolist()):
            own: list[Chunk] = []
            chunks = by_constant.setdefault(first_bits, own) if is_constant[row] else own
            if chunks is own:
                encoded_rows.append(row)
                self._run_series.append(len(self._chunks))
            self._chunks.append(chunks)
        self._run_sizes += [len(times)] * len(encoded_rows)
        self._times.append(np.tile(times, len(encoded_rows)))
        self._values.append(values[encoded_rows].ravel())

    def _add_mixed(self, times: Times, floats: NDArray[np.intp], histograms: Mapping[int, Histogram]) -> None:
        """Add a series with histograms, whose chunks must not overlap those of the floats at the indexes ``floats``."""
        columns = HistogramColumns.of(histograms)
        own_times = times[columns.places].tolist()
        starts = [0]
        if len(floats):
            floats_before = floats.searchsorted(columns.places)
            starts = run_starts(floats_before).tolist()
            sizes = [end - start for start, end in pairwise([0, *floats_before[starts].tolist(), len(floats)])]
            self._run_series += [len(self._chunks)] * len(sizes)
            self._run_sizes += sizes
        chunks: list[Chunk] = []
        for first, last in pairwise([*starts, len(columns)]):
            encoded = encode_packed(own_times[first:last], columns.packed[first:last])
            chunks += [(begin, end, Encoding.FLOAT_HISTOGRAM, data) for begin, end, data in encoded]
        self._chunks.append(chunks)

    def encoded(self) -> Iterator[tuple[Labels, list[Chunk]]]:
        mixed = list(filter(None, self._chunks))
        if any(self._run_sizes):
            self._encode_floats()
        for chunks in mixed:
            chunks.sort()
        return zip(self._labels, self._chunks, strict=True)

    def _encode_floats(self) -> None:
        times, sizes = np.concatenate(self._times), np.array(self._run_sizes)
        chunks_per_run = -(-sizes // CHUNK_SAMPLES)
        firsts = (sizes.cumsum() - sizes).repeat(chunks_per_run)
        firsts += ranges(np.zeros_like(sizes), chunks_per_run) * CHUNK_SAMPLES
        counts = run_lengths(firsts, len(times))
        data, ends = encode_xor(times, np.concatenate(self._values), counts)
        columns = (np.repeat(self._run_series, chunks_per_run), times[firsts], times[firsts + counts - 1], counts, ends)
        start, encoding = 0, Encoding.XOR
        for series, first_time, last_time, count, end in zip(*(column.tolist() for column in columns), strict=True):
            self._chunks[series].append((first_time, last_time, encoding, count.to_bytes(2, "big") + data[start:end]))
            start = end
