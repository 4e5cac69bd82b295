"""Prometheus' native histogram chunks: the bucket layout once, then the changes of each value."""

import math
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from sextant.metrics.model.histogram_table import BucketSchema, HistogramTable
from sextant.metrics.model.samples import STALE
from sextant.metrics.tsdb._packed.chunk_decoder import decode_chunk
from sextant.metrics.tsdb._packed.chunk_samples import chunk_edges, encode_samples
from sextant.metrics.tsdb._packed.tables import consecutive_tables
from sextant.metrics.tsdb.prometheus.bitstream import BitWriter
from sextant.prometheus._columns.columns import (
    pack_histogram,
    unpack_histogram,
)
from sextant.prometheus.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram

Sample = tuple[int, Histogram | float]
"""A sample of a histogram chunk: a timestamp, and a histogram or the stale marker."""

_GAUGE: Final = 0b1100_0000


def decode_histograms(data: memoryview, *, has_start_times: bool, is_float: bool) -> list[Sample]:
    """Decode a Prometheus native histogram chunk into timestamps with histograms or stale markers.

    ``is_float`` selects the float instead of the integer encoding, and ``has_start_times`` the variant with start
    timestamps.

    Raises:
        ValueError: the chunk is malformed.

    """
    times, histograms = decode_chunk(bytes(data), has_start_times=has_start_times, is_float=is_float)
    return [(time, unpack_histogram(one) if one else STALE) for time, one in zip(times, histograms, strict=True)]


def encode_histograms(samples: Sequence[tuple[int, Histogram]]) -> Iterator[tuple[int, int, bytes]]:
    """Encode time-ordered histograms as chunks, each with its first and last timestamp.

    A new chunk starts at a counter reset or a change of the bucket layout.
    """
    return encode_packed([int(time) for time, _ in samples], [pack_histogram(histogram) for _, histogram in samples])


def encode_packed(times: list[int], histograms: list[bytes]) -> Iterator[tuple[int, int, bytes]]:
    """Do the same as ``encode_histograms``, for packed histograms."""
    end = 0
    for first, last in pairwise(chunk_edges(histograms)):
        for table in consecutive_tables(histograms[first:last]):
            start, end = end, end + len(table)
            yield times[start], times[end - 1], _encode_chunk(times[start:end], table)


def _encode_chunk(times: list[int], table: HistogramTable) -> bytes:
    """Encode a float histogram chunk, which can also represent integer histograms."""
    layout = BitWriter()
    _put_layout(layout, table.schema, table.positive, table.negative)
    flags = _GAUGE if table.hints.item(0) == CounterResetHint.GAUGE else 0
    bits = encode_samples(layout.bytes(), layout.bit_count, times, table.numbers.tobytes())
    return len(times).to_bytes(2, "big") + bytes((flags,)) + bits


def _put_layout(bits: BitWriter, schema: BucketSchema, positive: Sequence[int], negative: Sequence[int]) -> None:
    fraction, exponent = math.frexp(schema.zero_threshold)
    if not schema.zero_threshold:
        bits.put(0, 8)
    elif fraction == 0.5 and -242 <= exponent <= 11:
        bits.put(exponent + 243, 8)
    else:
        bits.put(0xFF, 8)
        bits.float(schema.zero_threshold)
    bits.signed(schema.schema)
    for buckets in (positive, negative):
        spans: list[list[int]] = []
        end = 0
        for bucket in buckets:
            if spans and bucket == end:
                spans[-1][0] += 1
            else:
                spans.append([1, bucket - end])
            end = bucket + 1
        bits.unsigned(len(spans))
        for length, offset in spans:
            bits.unsigned(length)
            bits.signed(offset)
    if schema.schema == CUSTOM_BUCKETS:
        bits.unsigned(len(schema.custom_values))
        for bound in schema.custom_values:
            bits.unsigned(0)
            bits.float(bound)
