"""Vectorized reading of many bit streams in lockstep."""

from typing import Final

import numpy as np
from numpy.typing import NDArray

type Numbers = NDArray[np.uint64]
type Int64Array = NDArray[np.int64]

PADDING: Final = 16
"""Bytes that must follow the last stream."""


class ParallelBitReader:
    """Reads many bit streams in lockstep, starting at the bit offsets ``at``.

    Each method takes ``stream_indexes``, the indexes of the streams to read.
    """

    def __init__(self, data: NDArray[np.uint8], at: Int64Array) -> None:
        self._data = data
        self._words = np.ndarray((len(data) - 8,), ">u8", data.data, strides=(1,))
        self._limit = (len(data) - PADDING) * 8
        self.at = at

    def peek(self, stream_indexes: Int64Array) -> Numbers:
        """Return the next 64 bits of each stream in ``stream_indexes``, without consuming them.

        Raises:
            ValueError: a stream goes beyond the data.

        """
        bit_offsets = self.at[stream_indexes]
        if len(bit_offsets) and int(bit_offsets.max()) > self._limit:
            raise ValueError("the data ends too early")
        byte, bit = bit_offsets >> 3, (bit_offsets & 7).astype(np.uint64)
        ninth_bytes = self._data[byte + 8].astype(np.uint64)
        words: Numbers = (self._words[byte].astype(np.uint64) << bit) | (ninth_bytes >> (np.uint64(8) - bit))
        return words

    def take(self, stream_indexes: Int64Array, count: NDArray[np.int64] | int) -> Numbers:
        """Consume and return the next ``count`` bits, at most 64, of each of the streams."""
        words = self.peek(stream_indexes)
        self.at[stream_indexes] += count
        return shifted(words, 64 - np.asarray(count, np.int64))

    def signed(self, stream_indexes: Int64Array, count: int) -> Int64Array:
        """Read a signed number of ``count`` bits from each of the streams.

        This follows Prometheus' ``varbit`` convention, where the largest magnitude is positive.
        """
        number = self.take(stream_indexes, count).astype(np.int64)
        return number if count == 64 else np.where(number > 1 << (count - 1), number - (1 << count), number)

    def uvarint(self, stream_indexes: Int64Array) -> Numbers:
        """Read an unsigned varint from each of the streams. The streams must be byte-aligned."""
        result = np.zeros(len(stream_indexes), np.uint64)
        pending = np.arange(len(stream_indexes))
        for shift in range(0, 70, 7):
            byte = self.take(stream_indexes[pending], 8)
            result[pending] |= (byte & np.uint64(0x7F)) << np.uint64(min(shift, 63))
            pending = pending[byte >= 0x80]
            if not len(pending):
                return result
        raise ValueError("a number has too many bytes")

    def varint(self, stream_indexes: Int64Array) -> Int64Array:
        zigzag = self.uvarint(stream_indexes)
        return (zigzag >> np.uint64(1)).astype(np.int64) ^ -(zigzag & np.uint64(1)).astype(np.int64)


def shifted(words: Numbers, count: NDArray[np.int64]) -> Numbers:
    """Shift 64-bit words right by ``count`` bits. A shift by 64 gives 0."""
    result: Numbers = np.where(count >= 64, np.uint64(0), words >> np.minimum(count, 63).astype(np.uint64))
    return result
