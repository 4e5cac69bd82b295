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
_MAX_BUCKETS: Final = 1 << 16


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
    reader = _ChunkReader(BitReader(data[3:]), is_float=is_float, is_gauge=flags == _GAUGE)
    start_time_header = data[2] if has_start_times else 0
    return list(reader.samples(count, start_time_header))


@dataclass
class _XorDecoder:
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
class _DeltaOfDeltaDecoder:
    """Decoder state for a delta-of-delta encoded integer."""

    value: int = 0
    delta: int = 0

    def read(self, bits: BitReader) -> int:
        self.delta += bits.signed()
        self.value += self.delta
        return self.value


@dataclass
class _ChunkReader:
    bits: BitReader
    is_float: bool
    is_gauge: bool
    positive: list[int] = field(default_factory=list)
    negative: list[int] = field(default_factory=list)

    def samples(self, count: int, start_time_header: int) -> Iterator[Sample]:
        bits = self.bits
        threshold = self._read_zero_threshold()
        schema = bits.signed()
        self.positive, self.negative = self._read_bucket_indexes(), self._read_bucket_indexes()
        custom = tuple(self._read_custom_bound() for _ in range(bits.unsigned())) if schema == CUSTOM_BUCKETS else ()
        time = _DeltaOfDeltaDecoder()
        # One decoder each for the count, the zero count, the positive buckets and the negative buckets.
        decoders: list[_XorDecoder] | list[_DeltaOfDeltaDecoder]
        buckets = len(self.positive) + len(self.negative)
        for sample_index in range(count):
            if sample_index == 0:
                time.value = bits.signed()
                decoders, sum_decoder = self._read_first_sample(buckets)
            else:
                time.read(bits)
                for decoder in decoders[:2]:
                    decoder.read(bits)
                sum_decoder.read(bits)
                if sum_decoder.value != STALE_BITS:
                    for decoder in decoders[2:]:
                        decoder.read(bits)
            if sum_decoder.value == STALE_BITS:
                yield time.value, STALE
            else:
                yield time.value, self._histogram(sample_index, schema, threshold, custom, decoders, sum_decoder)
            self._skip_start_time(sample_index, start_time_header)

    def _read_first_sample(self, buckets: int) -> tuple[list[_XorDecoder] | list[_DeltaOfDeltaDecoder], _XorDecoder]:
        bits = self.bits
        if self.is_float:
            floats = [_XorDecoder(bits.take(64)) for _ in range(2)]
            sum_decoder = _XorDecoder(bits.take(64))
            return [*floats, *(_XorDecoder(bits.take(64)) for _ in range(buckets))], sum_decoder
        counts = [_DeltaOfDeltaDecoder(bits.unsigned()) for _ in range(2)]
        sum_decoder = _XorDecoder(bits.take(64))
        return [*counts, *(_DeltaOfDeltaDecoder(bits.signed()) for _ in range(buckets))], sum_decoder

    def _histogram(
        self,
        sample_index: int,
        schema: int,
        threshold: float,
        custom: tuple[float, ...],
        decoders: Sequence[_XorDecoder] | Sequence[_DeltaOfDeltaDecoder],
        sum_decoder: _XorDecoder,
    ) -> Histogram:
        values = [
            _float(decoder.value) if isinstance(decoder, _XorDecoder) else float(decoder.value) for decoder in decoders
        ]
        middle = 2 + len(self.positive)
        sides = [values[2:middle], values[middle:]]
        if not self.is_float:
            # integer buckets are stored as deltas from the previous bucket
            sides = [list(accumulate(side)) for side in sides]
        positive, negative = (
            {bucket: value for bucket, value in zip(buckets, side, strict=True) if value}
            for buckets, side in zip((self.positive, self.negative), sides, strict=True)
        )
        hint = (
            CounterResetHint.GAUGE
            if self.is_gauge
            else CounterResetHint.NO_RESET
            if sample_index
            else CounterResetHint.UNKNOWN
        )
        return Histogram(
            schema, values[0], _float(sum_decoder.value), threshold, values[1], positive, negative, custom, hint
        )

    def _read_zero_threshold(self) -> float:
        coded = self.bits.take(8)
        if coded == 0xFF:
            return self.bits.float()
        return math.ldexp(0.5, coded - 243) if coded else 0.0

    def _read_bucket_indexes(self) -> list[int]:
        """Read bucket spans (length and offset), and return the bucket indexes."""
        buckets: list[int] = []
        bucket = 0
        for _ in range(self.bits.unsigned()):
            length = self.bits.unsigned()
            bucket += self.bits.signed()
            if len(buckets) + length > _MAX_BUCKETS:
                raise ValueError("a histogram has too many buckets")
            buckets += range(bucket, bucket + length)
            bucket += length
        return buckets

    def _read_custom_bound(self) -> float:
        coded = self.bits.unsigned()
        return (coded - 1) / 1000 if coded else self.bits.float()

    def _skip_start_time(self, sample_index: int, start_time_header: int) -> None:
        changes_at = start_time_header & 0x7F
        if sample_index == 0:
            if start_time_header & 0x80:
                self.bits.varint()
        elif changes_at and sample_index >= changes_at:
            self.bits.signed()


def _float(bits: int) -> float:
    return BitReader(bits.to_bytes(8, "big")).float()


def encode_histograms(samples: Sequence[tuple[int, Histogram]]) -> Iterator[tuple[int, int, bytes]]:
    """Encode time-ordered histograms as chunks, each with its first and last timestamp.

    A new chunk starts at a counter reset or a change of the bucket layout.
    """
    first = 0
    for index in range(1, len(samples) + 1):
        if index == len(samples) or index - first == 120 or not continues(samples[index - 1][1], samples[index][1]):
            part = samples[first:index]
            yield part[0][0], part[-1][0], _encode_chunk(part)
            first = index


def _encode_chunk(samples: Sequence[tuple[int, Histogram]]) -> bytes:
    """Encode a float histogram chunk, which can also represent integer histograms."""
    first = samples[0][1]
    positive = sorted({bucket for _, histogram in samples for bucket in histogram.positive})
    negative = sorted({bucket for _, histogram in samples for bucket in histogram.negative})
    bits = BitWriter()
    _put_layout(bits, first, positive, negative)
    encoders: list[_XorEncoder] = []
    previous_time = delta = 0
    for sample_index, (sample_time, histogram) in enumerate(samples):
        values = [
            histogram.count,
            histogram.zero_count,
            histogram.sum,
            *(histogram.positive.get(bucket, 0.0) for bucket in positive),
            *(histogram.negative.get(bucket, 0.0) for bucket in negative),
        ]
        if sample_index == 0:
            bits.signed(sample_time)
            encoders = [_XorEncoder(value) for value in values]
            for value in values:
                bits.float(value)
        else:
            bits.signed(sample_time - previous_time - delta)
            delta = sample_time - previous_time
            for encoder, value in zip(encoders, values, strict=True):
                encoder.put(bits, value)
        previous_time = sample_time
    flags = _GAUGE if first.reset_hint is CounterResetHint.GAUGE else 0
    return len(samples).to_bytes(2, "big") + bytes((flags,)) + bits.bytes()


def _put_layout(bits: BitWriter, histogram: Histogram, positive: Sequence[int], negative: Sequence[int]) -> None:
    fraction, exponent = math.frexp(histogram.zero_threshold)
    if not histogram.zero_threshold:
        bits.put(0, 8)
    elif fraction == 0.5 and -242 <= exponent <= 11:
        bits.put(exponent + 243, 8)
    else:
        bits.put(0xFF, 8)
        bits.float(histogram.zero_threshold)
    bits.signed(histogram.schema)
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
    if histogram.schema == CUSTOM_BUCKETS:
        bits.unsigned(len(histogram.custom_values))
        for bound in histogram.custom_values:
            bits.unsigned(0)
            bits.float(bound)


class _XorEncoder:
    """Encoder state for an XOR-encoded float."""

    def __init__(self, value: float) -> None:
        self._value = _bits(value)
        self._leading = 65
        self._significant = 0

    def put(self, bits: BitWriter, value: float) -> None:
        xor = self._value ^ _bits(value)
        self._value ^= xor
        if not xor:
            bits.put(0, 1)
            return
        leading_zeros = min(64 - xor.bit_length(), 31)
        trailing_zeros = (xor & -xor).bit_length() - 1
        if self._leading <= leading_zeros and 64 - self._leading - self._significant <= trailing_zeros:
            bits.put(0b10, 2)
        else:
            self._leading, self._significant = leading_zeros, 64 - leading_zeros - trailing_zeros
            bits.put(0b11, 2)
            bits.put(leading_zeros, 5)
            bits.put(self._significant, 6)
        bits.put(xor >> (64 - self._leading - self._significant), self._significant)


def _bits(value: float) -> int:
    writer = BitWriter()
    writer.float(value)
    return int.from_bytes(writer.bytes(), "big")
