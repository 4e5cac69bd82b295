"""Page encoding: the compressed form of samples in a block.

A page holds the samples of several series with the same timestamps, one series after another.
"""

import struct
from collections.abc import Mapping
from enum import IntEnum
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from sextant._shared.foundation.native import missing_instructions
from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.histogram_table import FIRST_BUCKET, BucketSchema, HistogramTable
from sextant._systems.prometheus.model.samples import ABSENT, ABSENT_BITS, STALE, STALE_BITS
from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.disk import portable_pco
from sextant._systems.prometheus.tsdb.packed.tables import consecutive_tables

_RUNS_PCODEC: Final = not missing_instructions()
if _RUNS_PCODEC:
    from pcodec import ChunkConfig, DeltaSpec, ModeSpec, standalone

PAGE_VALUES: Final = 4096
"""Target samples per page. Smaller pages compress badly, and larger ones waste reads."""

PROVISIONAL_LEVEL: Final = 3
"""The compression level of blocks that will be compacted soon. All their pages are packed as plain deltas."""
PROVISIONAL_PAGE_VALUES: Final = 4 * PAGE_VALUES
"""Their pages are larger, since writing each has a fixed cost."""
_FLUSH_LEVEL: Final = 4
_SHORT_SERIES: Final = 40
"""A flushed page of many series with up to so many samples, as from an imported WAL, is packed as plain deltas.

Searching for the best encoding would take three times as long, and compaction does that when it joins them.
"""

_HEADER: Final = struct.Struct("<BII")
"""Page header: the value encoding, and the byte sizes of the absent and stale masks."""


class PageEncoding(IntEnum):
    """The value encoding of a page."""

    EMPTY = 0
    CONSTANT = 1
    INTEGERS = 2
    FLOATS = 3


def pack(numbers: NDArray[Any], level: int) -> bytes:
    numbers = np.ascontiguousarray(numbers)
    if not _RUNS_PCODEC:
        return portable_pco.compress(numbers)
    return bytes(standalone.simple_compress(numbers, ChunkConfig(compression_level=level)))


def _pack_deltas(numbers: NDArray[Any], level: int) -> bytes:
    config = ChunkConfig(compression_level=level, mode_spec=ModeSpec.classic(), delta_spec=DeltaSpec.try_consecutive(1))
    return bytes(standalone.simple_compress(numbers, config))


def unpack(data: bytes | memoryview, count: int, dtype: type[np.generic]) -> NDArray[Any]:
    """Decompress an array of ``count`` numbers of type ``dtype``.

    Raises:
        ValueError: ``data`` does not hold exactly ``count`` numbers.

    """
    if count and not _RUNS_PCODEC:
        return portable_pco.decompress(bytes(data), count, dtype)
    numbers = np.empty(count, dtype)
    if count:
        progress = standalone.simple_decompress_into(bytes(data), numbers)
        if progress.n_processed != count:
            raise ValueError(f"{progress.n_processed} numbers instead of {count}")
    return numbers


def encode_values(values: Values, level: int) -> bytes:
    """Encode values of the shape (series, timestamps) as a page, at the compression level ``level``."""
    flat = np.ascontiguousarray(values).reshape(-1)
    bits = flat.view(np.uint64)
    is_absent, is_stale = bits == np.uint64(ABSENT_BITS), bits == np.uint64(STALE_BITS)
    is_marked = is_absent | is_stale
    marked_count = np.count_nonzero(is_marked)
    if marked_count == len(flat):
        return _assemble(PageEncoding.EMPTY, is_absent, is_stale, b"", level)
    if marked_count:
        # Absent and stale values are replaced by the previous value, which compresses to almost nothing.
        fill_indexes = np.where(is_marked, 0, np.arange(len(flat)))
        fill_indexes[0] = np.argmin(is_marked)
        flat = flat[np.maximum.accumulate(fill_indexes)]
        bits = flat.view(np.uint64)
    if not np.count_nonzero(bits != bits[0]):
        return _assemble(PageEncoding.CONSTANT, is_absent, is_stale, flat[:1].tobytes(), level)
    is_short = values.shape[-1] <= _SHORT_SERIES < len(values)
    is_provisional = level == PROVISIONAL_LEVEL or (level <= _FLUSH_LEVEL and is_short)
    compress = _pack_deltas if is_provisional and _RUNS_PCODEC else pack
    with np.errstate(invalid="ignore"):
        integers = flat.astype(np.int64)
    if not np.count_nonzero(integers.astype(np.float64).view(np.uint64) != bits):
        return _assemble(PageEncoding.INTEGERS, is_absent, is_stale, compress(integers, level), level)
    return _assemble(PageEncoding.FLOATS, is_absent, is_stale, compress(flat, level), level)


def _assemble(
    encoding: PageEncoding, is_absent: NDArray[np.bool_], is_stale: NDArray[np.bool_], values: bytes, level: int
) -> bytes:
    masks = [_encode_mask(mask, level) if np.count_nonzero(mask) else b"" for mask in (is_absent, is_stale)]
    return b"".join((_HEADER.pack(encoding, *map(len, masks)), *masks, values))


def _encode_mask(mask: NDArray[np.bool_], level: int) -> bytes:
    """Run-length encode a mask, as the end positions of alternating runs starting with false."""
    edges = np.flatnonzero(np.diff(mask, prepend=False, append=False)).astype(np.uint32)
    return struct.pack("<I", len(edges)) + pack(edges, level)


def _decode_mask(data: memoryview, count: int) -> NDArray[np.bool_]:
    edges = unpack(data[4:], int.from_bytes(data[:4], "little"), np.uint32)
    changes = np.zeros(count + 1, np.bool_)
    changes[edges] = True
    result: NDArray[np.bool_] = np.logical_xor.accumulate(changes[:-1])
    return result


def decode_values(data: memoryview, series: int, times: int) -> Values:
    """Decode a page into a matrix with ``series`` rows and ``times`` columns.

    Raises:
        ValueError: the page is malformed.

    """
    encoding, absent_size, stale_size = _HEADER.unpack_from(data)
    count = series * times
    absent_end = _HEADER.size + absent_size
    body = data[absent_end + stale_size :]
    values: Values
    if encoding == PageEncoding.INTEGERS:
        values = unpack(body, count, np.int64).astype(np.float64)
    elif encoding == PageEncoding.FLOATS:
        values = unpack(body, count, np.float64)
    else:
        values = np.full(count, ABSENT if encoding == PageEncoding.EMPTY else np.frombuffer(body, np.float64, 1)[0])
    if absent_size:
        values[_decode_mask(data[_HEADER.size : absent_end], count)] = ABSENT
    if stale_size:
        values[_decode_mask(data[absent_end : absent_end + stale_size], count)] = STALE
    return values.reshape(series, times)


def encode_times(times: Times, level: int) -> bytes:
    return pack(times, level)


def decode_times(data: memoryview, count: int) -> Times:
    times: Times = unpack(data, count, np.int64)
    return times


def encode_histograms(histograms: Mapping[int, Histogram], level: int) -> bytes:
    """Encode the native histograms of one series, keyed by timestamp index.

    Consecutive histograms with the same bucket layout are stored as a matrix: a row of counts, a row of sums, and so
    on.
    """
    runs = []
    columns = HistogramColumns.of(histograms)
    end = 0
    for table in consecutive_tables(columns.packed):
        start, end = end, end + len(table)
        positions = pack(columns.places[start:end].astype(np.uint32), level)
        hints, values = table.hints.tobytes(), encode_values(table.numbers.T, level)
        runs.append((tuple(table.schema), table.positive, table.negative, len(table), positions, hints, values))
    return msgspec.msgpack.encode(runs)


def decode_histograms(data: memoryview) -> dict[int, Histogram]:
    """Decode the native histograms of one series, keyed by timestamp index."""
    result: dict[int, Histogram] = {}
    for time_indexes, table in decode_histogram_tables(data):
        result.update(zip(time_indexes.tolist(), table.histograms(), strict=True))
    return result


def decode_histogram_tables(data: memoryview) -> list[tuple[NDArray[np.int64], HistogramTable]]:
    """Decode the native histograms of one series into a table for each bucket schema, with their timestamp indexes."""
    runs = []
    for (
        schema,
        zero_threshold,
        bounds,
    ), positive, negative, count, time_indexes, hints, values in msgspec.msgpack.decode(data):
        matrix = decode_values(memoryview(values), FIRST_BUCKET + len(positive) + len(negative), count)
        table = HistogramTable(
            BucketSchema(schema, zero_threshold, tuple(bounds)),
            tuple(positive),
            tuple(negative),
            np.ascontiguousarray(matrix.T),
            np.frombuffer(hints, np.uint8),
        )
        runs.append((unpack(time_indexes, count, np.uint32).astype(np.int64), table))
    return runs
