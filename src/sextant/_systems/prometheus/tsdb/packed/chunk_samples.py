"""Encodes Prometheus' float histogram chunks, which also hold integer histograms. ``chunk_decoder`` has the model."""

import math
from typing import Final, final

from librt.strings import BytesWriter, read_f64_le, read_i64_le, write_i32_be
from librt.vecs import vec
from mypy_extensions import i32, i64

from sextant._shared.promlib.columns.packed import BOUNDS_AT, SCHEMA_AT, ZERO_THRESHOLD_AT, bucket_offsets
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS
from sextant._systems.prometheus.tsdb.packed.hints import continues
from sextant._systems.prometheus.tsdb.packed.matrices import bucket_indexes, to_matrix

_CHUNK_SAMPLES: Final = 120
_GAUGE_HINT: Final = 3
_GAUGE_FLAGS: Final = 0b1100_0000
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
        if count > 32:
            self.put(number >> 32, count - 32)
            count = 32
        one: i64 = 1
        pending = self._pending << count | number & ((one << count) - 1)
        count += self._pending_count
        if count >= 32:
            count -= 32
            word = pending >> count
            write_i32_be(self.out, i32((word ^ 0x8000_0000) - 0x8000_0000))
            pending ^= word << count
        self._pending = pending
        self._pending_count = count

    def finish(self) -> bytes:
        size = len(self.out) + (self._pending_count + 7) // 8
        self.put(0, 31)
        return self.out.getvalue()[:size]

    def put_varbit(self, number: i64, *, is_signed: bool = True) -> None:
        if number == 0:
            self.put(0, 1)
            return
        for size in _VARBIT_SIZES:
            self.put(1, 1)
            half: i64 = 1 << (size - 1)
            fits = -half < number <= half if is_signed else number < 2 * half
            if fits:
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


def encode_chunk(times: list[int], histograms: list[bytes]) -> bytes:
    """Encode the packed histograms between two of ``chunk_edges``."""
    first = histograms[0]
    positive_set, negative_set = bucket_indexes(histograms)
    positive, negative = tuple(sorted(positive_set)), tuple(sorted(negative_set))
    bits = _Bits()
    bits.put(len(times), 16)
    bits.put(_GAUGE_FLAGS if first[0] == _GAUGE_HINT else 0, 8)
    _put_zero_threshold(bits, first)
    bits.put_varbit(read_i64_le(first, SCHEMA_AT))
    _put_spans(bits, positive)
    _put_spans(bits, negative)
    if read_i64_le(first, SCHEMA_AT) == CUSTOM_BUCKETS:
        bounds_end = bucket_offsets(first)[0]
        bits.put_varbit((bounds_end - BOUNDS_AT) >> 3, is_signed=False)
        for at in range(i64(BOUNDS_AT), bounds_end, 8):
            bits.put(0, 1)  # a whole float follows
            bits.put(read_i64_le(first, at), 64)
    _put_samples(bits, times, to_matrix(histograms, positive, negative)[0])
    return bits.finish()


def _put_zero_threshold(bits: _Bits, histogram: bytes) -> None:
    fraction, exponent = math.frexp(read_f64_le(histogram, ZERO_THRESHOLD_AT))
    if fraction == 0:
        bits.put(0, 8)
    elif fraction == 0.5 and -242 <= exponent <= 11:
        bits.put(exponent + 243, 8)
    else:
        bits.put(0xFF, 8)
        bits.put(read_i64_le(histogram, ZERO_THRESHOLD_AT), 64)


def _put_spans(bits: _Bits, buckets: tuple[int, ...]) -> None:
    spans: list[list[int]] = []
    end = 0
    for bucket in buckets:
        if spans and bucket == end:
            spans[-1][0] += 1
        else:
            spans.append([1, bucket - end])
        end = bucket + 1
    bits.put_varbit(len(spans), is_signed=False)
    for length, offset in spans:
        bits.put_varbit(length, is_signed=False)
        bits.put_varbit(offset)


def _put_samples(bits: _Bits, times: list[int], matrix: bytes) -> None:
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
