"""Vectorized decoding of XOR (Gorilla) chunks: delta-of-delta timestamps and XORed values."""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.model.samples import STALE_BITS
from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.prometheus.parallel_bitstreams import Int64Array, Numbers, ParallelBitReader

_TIME_BITS: Final = {1: 14, 2: 17, 3: 20, 4: 64}
"""Bit widths of a timestamp's delta of deltas, by the number of leading one bits."""
_START_BITS: Final = {1: 3, 2: 6, 3: 9, 4: 12, 5: 18, 6: 25, 7: 56, 8: 64}
_JOINT_BITS: Final = {2: 13, 3: 20, 4: 64}


class _Decoder:
    """Decodes chunks in lockstep. Results have a row per sample index, so that each step writes contiguously."""

    def __init__(self, data: NDArray[np.uint8], starts: Int64Array, counts: Int64Array) -> None:
        self.streams = ParallelBitReader(data, starts * 8)
        self.counts = counts
        chunk_count, max_samples = len(starts), int(counts.max(initial=0))
        self.times = np.zeros((max_samples, chunk_count), np.int64)
        self.bits = np.zeros((max_samples, chunk_count), np.uint64)
        self.previous_bits = np.zeros(chunk_count, np.uint64)
        """The previous value, which the next one is XORed with."""
        self._deltas = np.zeros(chunk_count, np.int64)
        self._leading_zeros = np.zeros(chunk_count, np.int64)
        self._significant_bits = np.zeros(chunk_count, np.int64)

    def read_first_samples(self) -> Int64Array:
        chunk_indexes = np.flatnonzero(self.counts > 0)
        self.times[0, chunk_indexes] = self.streams.varint(chunk_indexes)
        self.bits[0, chunk_indexes] = self.previous_bits[chunk_indexes] = self.streams.take(chunk_indexes, 64)
        return chunk_indexes

    def advance_times(self, sample_index: int, chunk_indexes: Int64Array, delta_of_deltas: Int64Array) -> None:
        self._deltas[chunk_indexes] += delta_of_deltas
        self.times[sample_index, chunk_indexes] = (
            self.times[sample_index - 1, chunk_indexes] + self._deltas[chunk_indexes]
        )

    def repeat_values(self, sample_index: int, chunk_indexes: Int64Array) -> None:
        self.bits[sample_index, chunk_indexes] = self.previous_bits[chunk_indexes]

    def read_xor_values(self, sample_index: int, chunk_indexes: Int64Array, has_new_window: NDArray[np.bool_]) -> None:
        """Decode the XORed value of sample number ``sample_index`` in the chunks ``chunk_indexes``.

        ``has_new_window`` masks the chunks that define a new window of significant bits; the others keep theirs.
        """
        new_window_chunks = chunk_indexes[has_new_window]
        self._leading_zeros[new_window_chunks] = self.streams.take(new_window_chunks, 5).astype(np.int64)
        significant = self.streams.take(new_window_chunks, 6).astype(np.int64)
        self._significant_bits[new_window_chunks] = np.where(significant == 0, 64, significant)
        significant_bits = self._significant_bits[chunk_indexes]
        trailing_zeros = 64 - self._leading_zeros[chunk_indexes] - significant_bits
        if len(chunk_indexes) and int(trailing_zeros.min()) < 0:
            raise ValueError("a value has more than 64 bits")
        self.previous_bits[chunk_indexes] ^= self.streams.take(
            chunk_indexes, significant_bits
        ) << trailing_zeros.astype(np.uint64)
        self.bits[sample_index, chunk_indexes] = self.previous_bits[chunk_indexes]

    def result(self) -> tuple[Times, Values]:
        is_present = np.arange(len(self.times))[None, :] < self.counts[:, None]
        return self.times.T[is_present], self.bits.T[is_present].view(np.float64)


def decode_xor(data: NDArray[np.uint8], starts: Int64Array, counts: Int64Array) -> tuple[Times, Values]:
    """Decode Prometheus XOR chunks into timestamps and values.

    For each chunk, ``starts`` gives the offset of its first timestamp in ``data``, and ``counts`` its number of
    samples.

    Raises:
        ValueError: a chunk is malformed.

    """
    reader = _Decoder(data, starts, counts)
    streams = reader.streams
    reader.read_first_samples()
    for sample_index in range(1, len(reader.times)):
        chunk_indexes = np.flatnonzero(counts > sample_index)
        reader.advance_times(
            sample_index,
            chunk_indexes,
            streams.uvarint(chunk_indexes).astype(np.int64)
            if sample_index == 1
            else _read_varbit(streams, chunk_indexes, _TIME_BITS),
        )
        ones = _leading_ones(streams.peek(chunk_indexes), 2)
        streams.at[chunk_indexes] += np.minimum(ones + 1, 2)
        reader.repeat_values(sample_index, chunk_indexes[ones == 0])
        reader.read_xor_values(sample_index, chunk_indexes[ones > 0], ones[ones > 0] == 2)
    return reader.result()


def decode_xor2(data: NDArray[np.uint8], starts: Int64Array, counts: Int64Array) -> tuple[Times, Values]:
    """Decode Prometheus XOR2 chunks into timestamps and values, skipping start timestamps.

    For each chunk, ``starts`` gives the offset of its start timestamp header in ``data``, and ``counts`` its number of
    samples.
    """
    reader = _Decoder(data, starts + 1, counts)
    streams = reader.streams
    start_time_headers = data[starts]
    changes_at = (start_time_headers & 0x7F).astype(np.int64)
    chunk_indexes = reader.read_first_samples()
    streams.varint(chunk_indexes[start_time_headers[chunk_indexes] >= 0x80])
    for sample_index in range(1, len(reader.times)):
        chunk_indexes = np.flatnonzero(counts > sample_index)
        if sample_index == 1:
            reader.advance_times(sample_index, chunk_indexes, streams.uvarint(chunk_indexes).astype(np.int64))
            _read_xor2_value(reader, sample_index, chunk_indexes)
        else:
            _read_joint_sample(reader, sample_index, chunk_indexes)
        _read_varbit(
            streams,
            chunk_indexes[(changes_at[chunk_indexes] > 0) & (changes_at[chunk_indexes] <= sample_index)],
            _START_BITS,
        )
    return reader.result()


def _read_joint_sample(reader: _Decoder, sample_index: int, chunk_indexes: Int64Array) -> None:
    """Decode sample number ``sample_index`` of the XOR2 chunks ``chunk_indexes``.

    The sample has one control prefix for both its timestamp and its value.
    """
    streams = reader.streams
    ones = _leading_ones(streams.peek(chunk_indexes), 5)
    streams.at[chunk_indexes] += np.minimum(ones + 1, 5)
    delta_of_deltas = np.zeros(len(chunk_indexes), np.int64)
    for prefix_ones, bits in _JOINT_BITS.items():
        with_prefix = np.flatnonzero(ones == prefix_ones)
        unsigned = streams.take(chunk_indexes[with_prefix], bits).astype(np.int64)
        delta_of_deltas[with_prefix] = unsigned if bits == 64 else unsigned - ((unsigned >> (bits - 1)) << bits)
    reader.advance_times(sample_index, chunk_indexes, delta_of_deltas)
    reader.repeat_values(sample_index, chunk_indexes[ones == 0])
    reader.bits[sample_index, chunk_indexes[ones == 5]] = STALE_BITS
    changed = chunk_indexes[ones == 1]
    reader.read_xor_values(sample_index, changed, streams.take(changed, 1) == 1)
    _read_xor2_value(reader, sample_index, chunk_indexes[(ones > 1) & (ones < 5)])


def _read_xor2_value(reader: _Decoder, sample_index: int, chunk_indexes: Int64Array) -> None:
    ones = _leading_ones(reader.streams.peek(chunk_indexes), 3)
    reader.streams.at[chunk_indexes] += np.minimum(ones + 1, 3)
    reader.repeat_values(sample_index, chunk_indexes[ones == 0])
    reader.bits[sample_index, chunk_indexes[ones == 3]] = STALE_BITS
    is_changed = (ones == 1) | (ones == 2)
    reader.read_xor_values(sample_index, chunk_indexes[is_changed], ones[is_changed] == 2)


def _leading_ones(words: Numbers, limit: int) -> Int64Array:
    """Count the leading one bits of each word, up to a limit."""
    count = np.zeros(len(words), np.int64)
    for ones in range(1, limit + 1):
        count += words >> np.uint64(64 - ones) == (1 << ones) - 1
    return count


def _read_varbit(streams: ParallelBitReader, chunk_indexes: Int64Array, sizes: dict[int, int]) -> Int64Array:
    """Read a varbit number, whose width is given by a unary prefix, from the chunks ``chunk_indexes``.

    ``sizes`` maps the number of leading one bits to the width. Without leading ones, the number is 0.
    """
    limit = max(sizes)
    ones = _leading_ones(streams.peek(chunk_indexes), limit)
    streams.at[chunk_indexes] += np.minimum(ones + 1, limit)
    numbers = np.zeros(len(chunk_indexes), np.int64)
    for count, bits in sizes.items():
        with_prefix = np.flatnonzero(ones == count)
        if len(with_prefix):
            numbers[with_prefix] = streams.signed(chunk_indexes[with_prefix], bits)
    return numbers
