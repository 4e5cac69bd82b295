"""Prometheus' native histogram chunks: the bucket layout once, then the changes of each value."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Final

from sextant.metrics.model.samples import STALE, STALE_BITS
from sextant.metrics.tsdb.core.counter_resets import continues
from sextant.metrics.tsdb.prometheus.bitstream import BitReader, BitWriter
from sextant.prometheus.model.histogram import CUSTOM_BUCKETS, CounterResetHint, Histogram

Sample = tuple[int, Histogram | float]
"""A sample of a histogram chunk: a timestamp, and a histogram or the stale marker."""

_GAUGE: Final = 0b1100_0000
_MOST_BUCKETS: Final = 1 << 16


def decode_histograms(data: memoryview, *, has_start_times: bool, is_float: bool) -> list[Sample]:
    """Decode a Prometheus native histogram chunk into timestamps with histograms or stale markers.

    ``is_float`` selects the float instead of the integer encoding, and ``has_start_times`` the variant with start
    timestamps.

    Raises:
        ValueError: the chunk is malformed.

    """
    if has_start_times:
        count, flags = int.from_bytes(data[:2], "big") & 0x3FFF, data[0] & 0xC0
    else:
        count, flags = int.from_bytes(data[:2], "big"), data[2] & 0xC0
    reader = _Reader(BitReader(data[3:]), is_float=is_float, is_gauge=flags == _GAUGE)
    starts = data[2] if has_start_times else 0
    return list(reader.samples(count, starts))


@dataclass
class _Xored:
    """Decoder state for an XOR-encoded float."""

    value: int = 0
    leading: int = 0
    significant: int = 0

    def read(self, bits: BitReader) -> float:
        if bits.take(1):
            if bits.take(1):
                self.leading, self.significant = bits.take(5), bits.take(6) or 64
            self.value ^= bits.take(self.significant) << (64 - self.leading - self.significant)
        return _float(self.value)


@dataclass
class _Counted:
    """Decoder state for a delta-of-delta encoded integer."""

    value: int = 0
    delta: int = 0

    def read(self, bits: BitReader) -> int:
        self.delta += bits.signed()
        self.value += self.delta
        return self.value


@dataclass
class _Reader:
    bits: BitReader
    is_float: bool
    is_gauge: bool
    positive: list[int] = field(default_factory=list)
    negative: list[int] = field(default_factory=list)

    def samples(self, count: int, starts: int) -> Iterator[Sample]:
        bits = self.bits
        threshold = self._threshold()
        schema = bits.signed()
        self.positive, self.negative = self._buckets(), self._buckets()
        custom = tuple(self._bound() for _ in range(bits.unsigned())) if schema == CUSTOM_BUCKETS else ()
        time = _Counted()
        numbers: list[_Xored] | list[_Counted]
        buckets = len(self.positive) + len(self.negative)
        for step in range(count):
            if step == 0:
                time.value = bits.signed()
                numbers, total = self._first(buckets)
            else:
                time.read(bits)
                for number in numbers[:2]:
                    number.read(bits)
                total.read(bits)
                if total.value != STALE_BITS:
                    for number in numbers[2:]:
                        number.read(bits)
            if total.value == STALE_BITS:
                yield time.value, STALE
            else:
                yield time.value, self._histogram(step, schema, threshold, custom, numbers, total)
            self._pass_start_time(step, starts)

    def _first(self, buckets: int) -> tuple[list[_Xored] | list[_Counted], _Xored]:
        bits = self.bits
        if self.is_float:
            floats = [_Xored(bits.take(64)) for _ in range(2)]
            total = _Xored(bits.take(64))
            return [*floats, *(_Xored(bits.take(64)) for _ in range(buckets))], total
        counts = [_Counted(bits.unsigned()) for _ in range(2)]
        total = _Xored(bits.take(64))
        return [*counts, *(_Counted(bits.signed()) for _ in range(buckets))], total

    def _histogram(
        self,
        step: int,
        schema: int,
        threshold: float,
        custom: tuple[float, ...],
        numbers: Sequence[_Xored] | Sequence[_Counted],
        total: _Xored,
    ) -> Histogram:
        values = [_float(number.value) if isinstance(number, _Xored) else float(number.value) for number in numbers]
        middle = 2 + len(self.positive)
        sides = [values[2:middle], values[middle:]]
        if not self.is_float:
            # each bucket is told by its difference to the one before
            sides = [list(accumulate(side)) for side in sides]
        positive, negative = (
            {bucket: value for bucket, value in zip(buckets, side, strict=True) if value}
            for buckets, side in zip((self.positive, self.negative), sides, strict=True)
        )
        hint = (
            CounterResetHint.GAUGE if self.is_gauge else CounterResetHint.NO_RESET if step else CounterResetHint.UNKNOWN
        )
        return Histogram(schema, values[0], _float(total.value), threshold, values[1], positive, negative, custom, hint)

    def _threshold(self) -> float:
        coded = self.bits.take(8)
        if coded == 0xFF:
            return self.bits.float()
        return math.ldexp(0.5, coded - 243) if coded else 0.0

    def _buckets(self) -> list[int]:
        """Read bucket spans (length and offset), and return the bucket indexes."""
        buckets: list[int] = []
        bucket = 0
        for _ in range(self.bits.unsigned()):
            length = self.bits.unsigned()
            bucket += self.bits.signed()
            if len(buckets) + length > _MOST_BUCKETS:
                raise ValueError("a histogram has too many buckets")
            buckets += range(bucket, bucket + length)
            bucket += length
        return buckets

    def _bound(self) -> float:
        coded = self.bits.unsigned()
        return (coded - 1) / 1000 if coded else self.bits.float()

    def _pass_start_time(self, step: int, starts: int) -> None:
        changes_at = starts & 0x7F
        if step == 0:
            if starts & 0x80:
                self.bits.varint()
        elif changes_at and step >= changes_at:
            self.bits.signed()


def _float(bits: int) -> float:
    return BitReader(bits.to_bytes(8, "big")).float()


def encode_histograms(samples: Sequence[tuple[int, Histogram]]) -> Iterator[tuple[int, int, bytes]]:
    """Encode time-ordered histograms as chunks, each with its first and last timestamp.

    A new chunk starts at a counter reset or a change of the bucket layout.
    """
    first = 0
    for place in range(1, len(samples) + 1):
        if place == len(samples) or place - first == 120 or not continues(samples[place - 1][1], samples[place][1]):
            part = samples[first:place]
            yield part[0][0], part[-1][0], _encode(part)
            first = place


def _encode(samples: Sequence[tuple[int, Histogram]]) -> bytes:
    """Encode a float histogram chunk, which can also represent integer histograms."""
    one = samples[0][1]
    positive = sorted({bucket for _, histogram in samples for bucket in histogram.positive})
    negative = sorted({bucket for _, histogram in samples for bucket in histogram.negative})
    bits = BitWriter()
    _put_form(bits, one, positive, negative)
    numbers: list[_Window] = []
    time = delta = 0
    for step, (now, histogram) in enumerate(samples):
        values = [
            histogram.count,
            histogram.zero_count,
            histogram.sum,
            *(histogram.positive.get(bucket, 0.0) for bucket in positive),
            *(histogram.negative.get(bucket, 0.0) for bucket in negative),
        ]
        if step == 0:
            bits.signed(now)
            numbers = [_Window(value) for value in values]
            for value in values:
                bits.float(value)
        else:
            bits.signed(now - time - delta)
            delta = now - time
            for window, value in zip(numbers, values, strict=True):
                window.put(bits, value)
        time = now
    flags = _GAUGE if one.reset_hint is CounterResetHint.GAUGE else 0
    return len(samples).to_bytes(2, "big") + bytes((flags,)) + bits.bytes()


def _put_form(bits: BitWriter, one: Histogram, positive: Sequence[int], negative: Sequence[int]) -> None:
    fraction, exponent = math.frexp(one.zero_threshold)
    if not one.zero_threshold:
        bits.put(0, 8)
    elif fraction == 0.5 and -242 <= exponent <= 11:
        bits.put(exponent + 243, 8)
    else:
        bits.put(0xFF, 8)
        bits.float(one.zero_threshold)
    bits.signed(one.schema)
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
    if one.schema == CUSTOM_BUCKETS:
        bits.unsigned(len(one.custom_values))
        for bound in one.custom_values:
            bits.unsigned(0)
            bits.float(bound)


class _Window:
    """Encoder state for an XOR-encoded float."""

    def __init__(self, value: float) -> None:
        self._value = _bits(value)
        self._leading = 65
        self._significant = 0

    def put(self, bits: BitWriter, value: float) -> None:
        difference = self._value ^ _bits(value)
        self._value ^= difference
        if not difference:
            bits.put(0, 1)
            return
        leading = min(64 - difference.bit_length(), 31)
        trailing = (difference & -difference).bit_length() - 1
        if self._leading <= leading and 64 - self._leading - self._significant <= trailing:
            bits.put(0b10, 2)
        else:
            self._leading, self._significant = leading, 64 - leading - trailing
            bits.put(0b11, 2)
            bits.put(leading, 5)
            bits.put(self._significant, 6)
        bits.put(difference >> (64 - self._leading - self._significant), self._significant)


def _bits(value: float) -> int:
    writer = BitWriter()
    writer.float(value)
    return int.from_bytes(writer.bytes(), "big")
