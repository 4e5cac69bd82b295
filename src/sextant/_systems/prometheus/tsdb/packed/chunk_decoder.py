"""Decodes Prometheus' native histogram chunks, of integers or of floats, into packed histograms.

A chunk has the bucket layout once. Each sample then has its timestamp, count, zero count, sum and buckets, as changes
to the sample before: integers as deltas of deltas, and floats by XOR. Integer buckets are deltas to their neighbours.
"""

import math
import struct
from typing import Final, final

from librt.strings import BytesWriter, read_i64_be, write_f64_le, write_i64_le
from librt.vecs import vec
from mypy_extensions import i64, mypyc_attr

from sextant._shared.promlib.columns.columns import pack_histogram
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram
from sextant._systems.prometheus.tsdb.packed.matrices import from_matrix

_HEADER_BYTES: Final = 3
_GAUGE_FLAGS: Final = 0b1100_0000
_MAX_BUCKETS: Final = 1 << 16
_VARBIT_SIZES: Final = bytes([0, 3, 6, 9, 12, 18, 25, 56, 64])
"""Bit widths, by the number of leading one bits."""
_STALE_BITS: Final[i64] = 0x7FF0_0000_0000_0002
_TIME: Final = 0
_COUNT: Final = 1
_ZERO_COUNT: Final = 2
_SUM: Final = 3
_FIRST_BUCKET: Final = 4
"""The numbers of a sample, in the order of a chunk."""


@final
@mypyc_attr(acyclic=True)
class _Bits:
    """Reads bits, the highest first."""

    def __init__(self, data: bytes) -> None:
        self._data = data + bytes(8)
        self._at: i64 = 0
        self._end: i64 = 8 * len(data)

    def take(self, count: i64) -> i64:
        """Read a number, which is signed if it has 64 bits."""
        if count > 56:
            high = self.take(count - 32)
            if high > 0x7FFF_FFFF:
                high -= 0x1_0000_0000
            return high << 32 | self.take(32)
        at = self._at
        self._at = at + count
        if self._at > self._end:
            raise ValueError("the data ends too early")
        one: i64 = 1
        return read_i64_be(self._data, at >> 3) >> ((64 - (at & 7) - count) & 63) & ((one << count) - 1)

    def double(self) -> float:
        return float(struct.unpack(">d", struct.pack(">q", self.take(64)))[0])

    def _width(self) -> i64:
        ones: i64 = 0
        while ones < 8 and self.take(1):
            ones += 1
        return _VARBIT_SIZES[ones]

    def unsigned(self) -> i64:
        return self.take(self._width())

    def signed(self) -> i64:
        width = self._width()
        number = self.take(width)
        one: i64 = 1
        if 0 < width < 64 and number > one << (width - 1):
            return number - (one << width)
        return number


@final
@mypyc_attr(acyclic=True)
class _Numbers:
    """The numbers of the current sample, floats as their bits, and the state for reading the next."""

    def __init__(self, bits: _Bits, width: int, *, is_float: bool) -> None:
        self._bits = bits
        self._is_float = is_float
        self.values = vec[i64]([0] * width)
        self._deltas = vec[i64]([0] * width)
        self._leading = vec[i64]([0] * width)
        self._significant = vec[i64]([0] * width)

    def _holds_float(self, column: i64) -> bool:
        return column == _SUM or (self._is_float and column != _TIME)

    def read_first(self) -> None:
        for column in range(i64(0), len(self.values)):
            if self._holds_float(column):
                self.values[column] = self._bits.take(64)
            elif column in (_COUNT, _ZERO_COUNT):
                self.values[column] = self._bits.unsigned()
            else:
                self.values[column] = self._bits.signed()

    def read_next(self) -> None:
        values, deltas = self.values, self._deltas
        for column in range(i64(0), len(values)):
            if column == _FIRST_BUCKET and values[_SUM] == _STALE_BITS:
                return
            if self._holds_float(column):
                values[column] = values[column] ^ self._read_xor(column)
            else:
                deltas[column] = deltas[column] + self._bits.signed()
                values[column] = values[column] + deltas[column]

    def _read_xor(self, column: i64) -> i64:
        bits = self._bits
        if not bits.take(1):
            return 0
        if bits.take(1):
            self._leading[column] = bits.take(5)
            self._significant[column] = ((bits.take(6) - 1) & 63) + 1  # 0 stands for 64
        leading, significant = self._leading[column], self._significant[column]
        if significant == 0 or leading + significant > 64:
            raise ValueError("a float has an impossible number of bits")
        xor = bits.take(significant)
        if leading == 0 and significant < 64:
            sign: i64 = xor >> (significant - 1)
            xor |= -sign << significant
        return xor << (64 - leading - significant)

    def write_row(self, out: BytesWriter, first_negative: i64) -> None:
        """Append the sample as a row of a ``HistogramTable``."""
        values = self.values
        self._write_count(out, values[_COUNT])
        write_i64_le(out, values[_SUM])
        self._write_count(out, values[_ZERO_COUNT])
        count: i64 = 0
        for column in range(i64(_FIRST_BUCKET), len(values)):
            if self._is_float or column == first_negative:
                count = 0
            count += values[column]
            self._write_count(out, count)

    def _write_count(self, out: BytesWriter, count: i64) -> None:
        if self._is_float:
            write_i64_le(out, count)
        else:
            write_f64_le(out, float(count))


def decode_chunk(data: bytes, *, has_start_times: bool, is_float: bool) -> tuple[list[int], list[bytes]]:
    """Return a chunk's timestamps and packed histograms. A stale marker is an empty value.

    Raises:
        ValueError: the chunk is malformed.

    """
    try:
        return _decode(data, has_start_times=has_start_times, is_float=is_float)
    except OverflowError as error:
        raise ValueError("a number has more than 64 bits") from error


def _decode(data: bytes, *, has_start_times: bool, is_float: bool) -> tuple[list[int], list[bytes]]:
    bits = _Bits(data[_HEADER_BYTES:])
    empty, positive, negative = _read_layout(bits)
    count = (data[0] << 8 | data[1]) & (0x3FFF if has_start_times else 0xFFFF)
    is_gauge = data[0 if has_start_times else 2] & _GAUGE_FLAGS == _GAUGE_FLAGS
    hint = int(CounterResetHint.GAUGE if is_gauge else CounterResetHint.UNKNOWN)
    later_hint = hint if is_gauge else int(CounterResetHint.NO_RESET)
    numbers = _Numbers(bits, _FIRST_BUCKET + len(positive) + len(negative), is_float=is_float)
    matrix = BytesWriter()
    hints = BytesWriter()
    times: list[int] = []
    is_histogram: list[bool] = []
    for row in range(count):
        if row:
            numbers.read_next()
        else:
            numbers.read_first()
        times.append(numbers.values[_TIME])
        is_histogram.append(numbers.values[_SUM] != _STALE_BITS)
        if is_histogram[row]:
            numbers.write_row(matrix, _FIRST_BUCKET + len(positive))
            hints.append(later_hint if row else hint)
        if has_start_times:
            _skip_start_time(bits, row, data[2])
    histograms = iter(from_matrix(matrix.getvalue(), hints.getvalue(), empty, positive, negative))
    return times, [next(histograms) if is_there else b"" for is_there in is_histogram]


def _read_layout(bits: _Bits) -> tuple[bytes, tuple[int, ...], tuple[int, ...]]:
    """Return an empty histogram of the chunk's bucket schema, and the positive and the negative bucket indexes."""
    coded = int(bits.take(8))
    threshold = 0.0
    if coded:
        threshold = bits.double() if coded == 0xFF else math.ldexp(0.5, coded - 243)
    schema = int(bits.signed())
    positive, negative = _read_spans(bits), _read_spans(bits)
    bounds: list[float] = []
    for _ in range(int(bits.unsigned()) if schema == CUSTOM_BUCKETS else 0):
        coded = int(bits.unsigned())
        bounds.append((coded - 1) / 1000 if coded else bits.double())
    return pack_histogram(Histogram(schema, zero_threshold=threshold, custom_values=tuple(bounds))), positive, negative


def _read_spans(bits: _Bits) -> tuple[int, ...]:
    buckets: list[int] = []
    bucket = 0
    for _ in range(int(bits.unsigned())):
        length = int(bits.unsigned())
        bucket += int(bits.signed())
        if length < 0 or len(buckets) + length > _MAX_BUCKETS:
            raise ValueError("a histogram has too many buckets")
        if length and buckets and bucket <= buckets[-1]:
            raise ValueError("the spans of a histogram overlap")
        buckets.extend(range(bucket, bucket + length))
        bucket += length
    return tuple(buckets)


def _skip_start_time(bits: _Bits, row: int, header: int) -> None:
    changes_at = header & 0x7F
    if row == 0 and header & 0x80:
        while bits.take(8) & 0x80:  # a varint
            pass
    elif changes_at and row >= changes_at:
        bits.signed()
