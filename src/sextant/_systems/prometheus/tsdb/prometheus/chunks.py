"""Bulk decoding of Prometheus chunks of any encoding."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    NO_HISTOGRAMS,
    HistogramColumns,
)
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.core.shapes import Refs
from sextant._systems.prometheus.tsdb.packed.chunk_decoder import decode_chunk
from sextant._systems.prometheus.tsdb.prometheus.parallel_bitstreams import PADDING
from sextant._systems.prometheus.tsdb.prometheus.xor_reader import decode_xor, decode_xor2

OUT_OF_ORDER: Final = 0x80
"""The flag in a head chunk's encoding byte that marks it as out of order."""


class Encoding(IntEnum):
    """Prometheus' chunk encodings."""

    XOR = 1
    HISTOGRAM = 2
    FLOAT_HISTOGRAM = 3
    XOR2 = 4
    HISTOGRAM_ST = 5
    FLOAT_HISTOGRAM_ST = 6


@dataclass
class Samples:
    """Samples of any series, as columns. ``histograms`` is keyed by sample index."""

    refs: Refs = field(default_factory=lambda: np.zeros(0, np.int32))
    times: Times = field(default_factory=lambda: np.zeros(0, np.int64))
    values: Values = field(default_factory=lambda: np.zeros(0))
    histograms: Mapping[int, Histogram] = field(default_factory=dict)


def decode_chunks(chunks: Sequence[tuple[int, int, memoryview]]) -> Samples:
    """Decode chunks, each given with its series and encoding.

    Raises:
        ValueError: a chunk is malformed, or its encoding is unknown.

    """
    parts: list[tuple[Refs, Times, Values]] = []
    histograms = [NO_HISTOGRAMS]
    by_kind: dict[Encoding, list[tuple[int, memoryview]]] = {}
    for ref, encoding, data in chunks:
        by_kind.setdefault(Encoding(encoding & ~OUT_OF_ORDER), []).append((ref, data))
    sample_count = 0
    for kind, series_chunks in by_kind.items():
        if kind in (Encoding.XOR, Encoding.XOR2):
            parts.append(_decode_float_chunks(kind, series_chunks))
            sample_count += len(parts[-1][0])
            continue
        has_start_times = kind in (Encoding.HISTOGRAM_ST, Encoding.FLOAT_HISTOGRAM_ST)
        is_float = kind in (Encoding.FLOAT_HISTOGRAM, Encoding.FLOAT_HISTOGRAM_ST)
        for ref, data in series_chunks:
            own_times, packed = decode_chunk(bytes(data), has_start_times=has_start_times, is_float=is_float)
            is_histogram = np.fromiter(map(bool, packed), np.bool_, len(packed))
            histograms.append(HistogramColumns(is_histogram.nonzero()[0] + sample_count, list(filter(None, packed))))
            values = np.where(is_histogram, 0.0, STALE)
            parts.append((np.full(len(packed), ref, np.int32), np.array(own_times, np.int64), values))
            sample_count += len(packed)
    if not parts:
        return Samples()
    refs, times, floats = (np.concatenate(columns) for columns in zip(*parts, strict=True))
    return Samples(refs, times, floats, HistogramColumns.joined(histograms))


def _decode_float_chunks(kind: Encoding, chunks: Sequence[tuple[int, memoryview]]) -> tuple[Refs, Times, Values]:
    sizes = np.array([len(data) for _, data in chunks], np.int64)
    data: NDArray[np.uint8] = np.frombuffer(b"".join([*(part for _, part in chunks), bytes(PADDING)]), np.uint8)
    starts = np.cumsum(sizes) - sizes
    counts = data[starts].astype(np.int64) << 8 | data[starts + 1]
    times, values = (decode_xor if kind is Encoding.XOR else decode_xor2)(data, starts + 2, counts)
    return np.repeat(np.array([ref for ref, _ in chunks], np.int32), counts), times, values
