"""Encodes the samples of Prometheus' float histogram chunks: timestamps as deltas of deltas, and values by XOR."""

from typing import Final, final

from librt.strings import BytesWriter, read_i64_le
from librt.vecs import vec
from mypy_extensions import i64

from sextant.metrics.tsdb._packed.hints import continues

_CHUNK_SAMPLES: Final = 120
_VARBIT_SIZES: Final = [3, 6, 9, 12, 18, 25, 56]


@final
class _Bits:
    """Writes bits, the highest first."""

    def __init__(self) -> None:
        self.out = BytesWriter()
        self._pending: i64 = 0
        self._pending_count: i64 = 0

    def put(self, number: i64, count: i64) -> None:
        """Write the lowest ``count`` bits of a number."""
        if count > 48:
            self.put(number >> 32, count - 32)
            count = 32
        one: i64 = 1
        pending = self._pending << count | number & ((one << count) - 1)
        count += self._pending_count
        while count >= 8:
            count -= 8
            self.out.append(int(pending >> count & 0xFF))
        self._pending = pending & 0xFF
        self._pending_count = count

    def put_varbit(self, number: i64) -> None:
        if number == 0:
            self.put(0, 1)
            return
        for size in _VARBIT_SIZES:
            self.put(1, 1)
            if -(1 << (size - 1)) < number <= 1 << (size - 1):
                self.put(0, 1)
                self.put(number, size)
                return
        self.put(1, 1)
        self.put(number, 64)


def chunk_edges(histograms: list[bytes]) -> list[int]:
    """Return where each chunk starts, and where the last one ends. A counter reset or another schema ends a chunk."""
    edges = [0]
    for row in range(1, len(histograms) + 1):
        is_full = row == len(histograms) or row - edges[-1] == _CHUNK_SAMPLES
        if is_full or not continues(histograms[row - 1], histograms[row]):
            edges.append(row)
    return edges


def encode_samples(layout: bytes, layout_bits: i64, times: list[int], matrix: bytes) -> bytes:
    """Return a chunk's bit stream: its encoded layout, and then the rows of a ``HistogramTable``'s matrix."""
    bits = _Bits()
    bits.out.write(layout[: layout_bits >> 3])
    bits.put(i64(layout[-1]) >> (8 - (layout_bits & 7)), layout_bits & 7)
    width: i64 = len(matrix) // len(times) // 8
    # For each column, the range of bits that its last XOR was written with.
    highs = vec[i64]([0] * width)
    lows = vec[i64]([0] * width)
    delta: i64 = 0
    for row in range(i64(0), len(times)):
        if row == 0:
            bits.put_varbit(times[0])
        else:
            step = i64(times[row]) - i64(times[row - 1])
            bits.put_varbit(step - delta)
            delta = step
        for position in range(width):
            column = position
            if 1 <= position <= 2:  # a chunk has the zero count before the sum
                column = 3 - position
            at = 8 * (row * width + column)
            if row == 0:
                bits.put(read_i64_le(matrix, at), 64)
            else:
                xor = read_i64_le(matrix, at) ^ read_i64_le(matrix, at - 8 * width)
                high, low = _put_xor(bits, xor, highs[column], lows[column])
                highs[column] = high
                lows[column] = low
    bits.put(0, 7)  # completes the last byte
    return bits.out.getvalue()


def _put_xor(bits: _Bits, xor: i64, high: i64, low: i64) -> tuple[i64, i64]:
    """Write the bits of ``xor`` from ``low`` up to ``high``, or a new such range if need be. Return the range."""
    if xor == 0:
        bits.put(0, 1)
        return high, low
    if (high == 64 or xor >> high == 0) and xor >> low << low == xor:
        bits.put(0b10, 2)
    else:
        high = 64
        while high > 33 and xor >> (high - 1) == 0:  # at most 31 leading zeros
            high -= 1
        low = 0
        while xor >> low & 0xFF == 0:
            low += 8
        while xor >> low & 1 == 0:
            low += 1
        bits.put(0b11 << 11 | (64 - high) << 6 | (high - low) & 63, 13)
    bits.put(xor >> low, high - low)
    return high, low
