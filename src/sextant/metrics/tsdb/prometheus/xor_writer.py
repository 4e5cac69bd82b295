"""Vectorized encoding of XOR (Gorilla) chunks."""

from typing import Final

import numpy as np

from sextant.metrics.tsdb.core.series_set import Times, Values
from sextant.metrics.tsdb.prometheus.parallel_bitstreams import Int64Array, Numbers, ParallelBitWriter, shifted

_TIME_BITS: Final = (14, 17, 20, 64)
"""Bit widths of a timestamp's delta of deltas, by the number of leading one bits."""


def encode_xor(times: Times, values: Values, counts: Int64Array) -> tuple[bytes, Int64Array]:
    """Encode consecutive runs of ``counts`` samples as Prometheus XOR chunks, without sample count headers.

    Return the concatenated chunks, and the offset at which each ends.
    """
    ends = np.cumsum(counts)
    chunk_starts = ends - counts
    writer = ParallelBitWriter(len(counts))
    all_chunks = np.arange(len(counts))
    bits = values.view(np.uint64)
    _put_varint(writer, all_chunks, (times[chunk_starts] << 1 ^ times[chunk_starts] >> 63).view(np.uint64))
    writer.put(all_chunks, bits[chunk_starts], 64)
    window_leading, window_bits = np.full(len(counts), 64, np.int64), np.zeros(len(counts), np.int64)
    # All chunks advance together: each iteration writes one sample of every chunk that is long enough.
    for sample_index in range(1, int(counts.max())):
        chunk_indexes = np.flatnonzero(counts > sample_index)
        samples = chunk_starts[chunk_indexes] + sample_index
        delta = times[samples] - times[samples - 1]
        if sample_index == 1:
            _put_varint(writer, chunk_indexes, delta.astype(np.uint64))
        else:
            _put_delta_of_deltas(writer, chunk_indexes, delta - (times[samples - 1] - times[samples - 2]))
        _put_value(writer, chunk_indexes, bits[samples] ^ bits[samples - 1], window_leading, window_bits)
    return writer.pack()


def _put_varint(writer: ParallelBitWriter, chunk_indexes: Int64Array, values: Numbers) -> None:
    while len(chunk_indexes):
        rest = values >> np.uint64(7)
        writer.put(chunk_indexes, (values & np.uint64(0x7F)) | np.where(rest > 0, np.uint64(0x80), np.uint64(0)), 8)
        chunk_indexes, values = chunk_indexes[rest > 0], rest[rest > 0]


def _put_delta_of_deltas(writer: ParallelBitWriter, chunk_indexes: Int64Array, delta_of_deltas: Int64Array) -> None:
    is_pending = delta_of_deltas != 0
    writer.put(chunk_indexes[~is_pending], np.zeros(int((~is_pending).sum()), np.uint64), 1)
    for prefix_ones, bits in enumerate(_TIME_BITS, 1):
        fits = (
            is_pending
            if bits == 64
            else is_pending & (delta_of_deltas > -(1 << (bits - 1))) & (delta_of_deltas <= 1 << (bits - 1))
        )
        fitting_chunks = chunk_indexes[fits]
        prefix = (1 << (prefix_ones + 1)) - 2 if prefix_ones < 4 else 15
        writer.put(fitting_chunks, np.full(len(fitting_chunks), prefix, np.uint64), min(prefix_ones + 1, 4))
        writer.put(fitting_chunks, delta_of_deltas[fits].view(np.uint64), bits)
        is_pending &= ~fits


def _put_value(
    writer: ParallelBitWriter,
    chunk_indexes: Int64Array,
    xor: Numbers,
    window_leading: Int64Array,
    window_bits: Int64Array,
) -> None:
    """Write the next value of the XOR chunks ``chunk_indexes``.

    ``xor`` is the value XORed with the previous one. ``window_leading`` and ``window_bits`` hold each chunk's
    previous window, as its leading zeros and its significant bits, and are updated in place.
    """
    is_same = xor == 0
    writer.put(chunk_indexes[is_same], np.zeros(int(is_same.sum()), np.uint64), 1)
    chunk_indexes, xor = chunk_indexes[~is_same], xor[~is_same]
    leading_zeros = np.minimum(64 - _bit_length(xor), 31)
    trailing_zeros = _bit_length(xor & (~xor + np.uint64(1))) - 1
    previous_leading, previous_bits = window_leading[chunk_indexes], window_bits[chunk_indexes]
    fits_window = (
        (previous_leading <= leading_zeros)
        & (64 - previous_leading - previous_bits <= trailing_zeros)
        & (previous_bits > 0)
    )
    new_window_chunks = chunk_indexes[~fits_window]
    window_leading[new_window_chunks] = leading_zeros[~fits_window]
    window_bits[new_window_chunks] = 64 - leading_zeros[~fits_window] - trailing_zeros[~fits_window]
    writer.put(chunk_indexes, np.where(fits_window, np.uint64(2), np.uint64(3)), 2)
    writer.put(new_window_chunks, window_leading[new_window_chunks].astype(np.uint64), 5)
    writer.put(new_window_chunks, (window_bits[new_window_chunks] & 63).astype(np.uint64), 6)
    writer.put(
        chunk_indexes,
        shifted(xor, 64 - window_leading[chunk_indexes] - window_bits[chunk_indexes]),
        window_bits[chunk_indexes],
    )


def _bit_length(numbers: Numbers) -> Int64Array:
    """Return the bit length of each number, not counting leading zeros."""
    length = np.zeros(len(numbers), np.int64)
    remaining = numbers.copy()
    for bits in (32, 16, 8, 4, 2, 1):
        is_long = remaining >> np.uint64(bits) > 0
        length += np.where(is_long, bits, 0)
        remaining = np.where(is_long, remaining >> np.uint64(bits), remaining)
    return length + (remaining > 0)
