"""Vectorized reading and writing of many bit streams in lockstep."""

from typing import Final

import numpy as np
from numpy.typing import NDArray

Numbers = NDArray[np.uint64]
Places = NDArray[np.int64]

PADDING: Final = 16
"""Bytes that must follow the last stream."""


def padded(data: bytes | memoryview) -> NDArray[np.uint8]:
    """Return a copy of bit stream data with zero bytes appended, so that 64-bit reads may run past its end."""
    return np.frombuffer(b"".join((data, bytes(PADDING))), np.uint8)


class ParallelBitReader:
    """Reads many bit streams in lockstep, starting at the bit offsets ``at``.

    Each method takes ``who``, the indexes of the streams to read.
    """

    def __init__(self, data: NDArray[np.uint8], at: Places) -> None:
        self._data = data
        self._words = np.ndarray((len(data) - 8,), ">u8", data.data, strides=(1,))
        self._limit = (len(data) - PADDING) * 8
        self.at = at

    def peek(self, who: Places) -> Numbers:
        """Return the next 64 bits of each stream in ``who``, without consuming them.

        Raises:
            ValueError: a stream goes beyond the data.

        """
        at = self.at[who]
        if len(at) and int(at.max()) > self._limit:
            raise ValueError("the data ends too early")
        byte, bit = at >> 3, (at & 7).astype(np.uint64)
        rest = self._data[byte + 8].astype(np.uint64)
        words: Numbers = (self._words[byte].astype(np.uint64) << bit) | (rest >> (np.uint64(8) - bit))
        return words

    def take(self, who: Places, count: NDArray[np.int64] | int) -> Numbers:
        """Consume and return the next ``count`` bits, at most 64, of each stream whose index is in ``who``."""
        words = self.peek(who)
        self.at[who] += count
        return shifted(words, 64 - np.asarray(count, np.int64))

    def signed(self, who: Places, count: int) -> Places:
        """Read a signed number of ``count`` bits from each stream whose index is in ``who``.

        This follows Prometheus' ``varbit`` convention, where the largest magnitude is positive.
        """
        number = self.take(who, count).astype(np.int64)
        return number if count == 64 else np.where(number > 1 << (count - 1), number - (1 << count), number)

    def uvarint(self, who: Places) -> Numbers:
        """Read an unsigned varint from each stream whose index is in ``who``. The streams must be byte-aligned."""
        result = np.zeros(len(who), np.uint64)
        left = np.arange(len(who))
        for shift in range(0, 70, 7):
            byte = self.take(who[left], 8)
            result[left] |= (byte & np.uint64(0x7F)) << np.uint64(min(shift, 63))
            left = left[byte >= 0x80]
            if not len(left):
                return result
        raise ValueError("a number has too many bytes")

    def varint(self, who: Places) -> Places:
        coded = self.uvarint(who)
        return (coded >> np.uint64(1)).astype(np.int64) ^ -(coded & np.uint64(1)).astype(np.int64)


def shifted(words: Numbers, count: NDArray[np.int64]) -> Numbers:
    """Shift 64-bit words right by ``count`` bits. A shift by 64 gives 0."""
    result: Numbers = np.where(count >= 64, np.uint64(0), words >> np.minimum(count, 63).astype(np.uint64))
    return result


class ParallelBitWriter:
    """Collects bit fields for many streams and packs them. Each stream's fields must be added in order."""

    def __init__(self, streams: int) -> None:
        self._streams = streams
        self._parts: list[tuple[Places, Numbers, NDArray[np.int64]]] = []

    def put(self, who: Places, values: Numbers, bits: NDArray[np.int64] | int) -> None:
        """Append the lowest ``bits`` bits (at most 64) of each value to the bit stream whose index is in ``who``."""
        self._parts.append((who, values.astype(np.uint64), np.broadcast_to(np.asarray(bits, np.int64), len(who))))

    def pack(self) -> tuple[bytes, Places]:
        """Return the concatenated byte-aligned streams and their end offsets."""
        who = np.concatenate([part for part, _, _ in self._parts])
        order = np.argsort(who, kind="stable")
        values = np.concatenate([part for _, part, _ in self._parts])[order]
        bits = np.concatenate([part for _, _, part in self._parts])[order]
        stream = who[order]
        totals = np.bincount(stream, bits, self._streams).astype(np.int64)
        ends = np.cumsum((totals + 7) // 8)
        # where each field begins: after those before it, each stream at a whole byte
        before = np.cumsum(bits) - bits
        first = np.searchsorted(stream, np.arange(self._streams))
        start = (ends - (totals + 7) // 8) * 8
        at = before - before[np.minimum(first, len(before) - 1)][stream] + start[stream]
        words = np.zeros(int(ends[-1]) // 8 + 2, np.uint64)
        aligned = np.where(bits > 0, values << ((64 - bits) & 63).astype(np.uint64), np.uint64(0))
        shift = (at & 63).astype(np.uint64)
        _combine(words, at >> 6, aligned >> shift)
        _combine(words, (at >> 6) + 1, np.where(shift > 0, aligned << ((np.uint64(64) - shift) & np.uint64(63)), 0))
        return words.astype(">u8").tobytes()[: int(ends[-1])], ends


def _combine(words: Numbers, at: Places, parts: Numbers) -> None:
    """OR ``parts`` into the words at the sorted indexes ``at``."""
    first = np.flatnonzero(np.append(True, at[1:] != at[:-1]))
    words[at[first]] |= np.bitwise_or.reduceat(parts, first)
