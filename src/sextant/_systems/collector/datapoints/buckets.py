"""Bucket counts of both kinds of histogram.

Counts are bytes with a little-endian ``uint64`` for each bucket, which is how OTLP packs those of explicit buckets.
Work is proportional to the number of buckets. Their distance, which the sender controls, matters only to ``sum_of``.
"""

from typing import Final, final

from librt.strings import BytesWriter, read_i64_le, write_i64_le
from librt.vecs import vec
from mypy_extensions import i64, mypyc_attr

from sextant._systems.collector.datapoints.scalars import checked_uint64, read_sint32, signed, unsigned, write_sint32
from sextant._systems.collector.pdata.wire_reader import VARINT, next_field, read_int64, read_uint64, skip
from sextant._systems.collector.pdata.wire_writer import write_bytes, write_varint

_OFFSET: Final = 0x08
_COUNT: Final = 0x10
_PACKED_COUNTS: Final = 0x12
_INDEX_BITS: Final = 32


@final
@mypyc_attr(acyclic=True)
class Buckets:
    """The immutable counts of the buckets with indexes from ``offset`` up to, but not including, ``end``."""

    def __init__(self, offset: i64, counts: bytes) -> None:
        size: i64 = len(counts) >> 3
        self.offset = offset
        self.counts = counts
        self.size = size
        self.end = offset + size

    def at(self, index: i64) -> int:
        return read_uint64(self.counts, (index - self.offset) * 8)

    def count(self) -> int:
        count = 0
        for index in range(self.offset, self.end):
            count += self.at(index)
        return count

    def between(self, first: i64, end: i64) -> Buckets:
        """Return a range of these buckets."""
        if end - first == self.size:
            return self
        return Buckets(first, self.counts[(first - self.offset) * 8 : (end - self.offset) * 8])

    def trimmed(self) -> Buckets:
        """Return the buckets without the empty ones at both ends."""
        first, end = self.offset, self.end
        while first < end and not self.at(first):
            first += 1
        while first < end and not self.at(end - 1):
            end -= 1
        return self.between(first, end) if first < end else NO_BUCKETS

    def above(self, index: int) -> Buckets:
        first = max(int(self.offset), min(index + 1, int(self.end)))
        return self.between(first, self.end)

    def coarser(self, steps: i64) -> Buckets:
        """Return exponential buckets at a scale that is lower by ``steps``. Each step joins them in pairs."""
        steps = min(steps, i64(_INDEX_BITS))
        out = BytesWriter()
        count: i64 = 0
        for index in range(self.offset, self.end):
            count = _added(count, read_i64_le(self.counts, (index - self.offset) * 8))
            if index + 1 == self.end or (index + 1) >> steps != index >> steps:
                write_i64_le(out, count)
                count = 0
        return Buckets(self.offset >> steps, out.getvalue())

    def minus(self, earlier: Buckets) -> Buckets | None:
        """Return the increase of each bucket, or None if one has decreased or is gone."""
        if not earlier.size:
            return self
        if earlier.offset < self.offset or earlier.end > self.end:
            return None
        out, counts, earlier_counts = BytesWriter(), self.counts, earlier.counts
        for index in range(self.offset, self.end):
            count = read_i64_le(counts, (index - self.offset) * 8)
            before: i64 = 0
            if earlier.offset <= index < earlier.end:
                before = read_i64_le(earlier_counts, (index - earlier.offset) * 8)
            if 0 <= before <= count:
                write_i64_le(out, count - before)
            elif unsigned(before) <= unsigned(count):
                write_i64_le(out, signed(unsigned(count) - unsigned(before)))
            else:
                return None
        return Buckets(self.offset, out.getvalue())

    def write(self, out: BytesWriter, tag: i64) -> None:
        """Append the buckets as the positive or negative ones of an exponential histogram."""
        if not self.size and not self.offset:
            return
        message, counts = BytesWriter(), self.counts
        for index in range(self.size):
            count = read_i64_le(counts, index * 8)
            if 0 <= count < 0x80:
                message.append(int(count))
            else:
                write_varint(message, count)
        varints = message.getvalue()
        message.truncate(0)
        write_sint32(message, _OFFSET, self.offset)
        if self.size:
            write_bytes(message, _PACKED_COUNTS, varints)
        write_bytes(out, tag, message.getvalue())


NO_BUCKETS: Final = Buckets(0, b"")


def read_buckets(data: bytes, at: i64, end: i64) -> Buckets:
    """Read an ``ExponentialHistogramDataPoint.Buckets``."""
    offset, counts = 0, BytesWriter()
    while at < end:
        tag, start, at = next_field(data, at, end)
        if tag == _OFFSET:
            offset = read_sint32(data, start, at)
        elif tag in (_COUNT, _PACKED_COUNTS):
            _read_varints(counts, data, start, at)
    return Buckets(offset, counts.getvalue())


def _read_varints(out: BytesWriter, data: bytes, at: i64, end: i64) -> None:
    while at < end:
        start = at
        count: i64 = 0
        byte: i64 = 0x80
        while byte >= 0x80 and at < end and at - start < 9:
            byte = data[at]
            count |= (byte & 0x7F) << 7 * (at - start)
            at += 1
        if byte >= 0x80:  # the 64th bit follows, or the number is cut off
            count = read_int64(data, start, end)
            at = skip(data, VARINT, start, end)
        write_i64_le(out, count)


def _added(one: i64, other: i64) -> i64:
    if not (one | other) >> 62:
        return one + other
    return signed(checked_uint64(unsigned(one) + unsigned(other)))


def span(parts: list[Buckets]) -> tuple[i64, i64]:
    """Return the lowest index of any bucket, and the index after the highest."""
    first = end = parts[0].offset
    for part in parts:
        if part.size and first == end:
            first, end = part.offset, part.end
        elif part.size:
            first, end = min(first, part.offset), max(end, part.end)
    return first, end


def sum_of(parts: list[Buckets]) -> Buckets:
    """Add buckets index by index. The caller must limit their ``span``."""
    first, end = span(parts)
    sums = vec[i64]([0] * (end - first))
    for part in parts:
        counts, shift = part.counts, part.offset - first
        for index in range(part.size):
            sums[index + shift] = _added(sums[index + shift], read_i64_le(counts, index * 8))
    return packed(first, sums)


def packed(offset: i64, counts: vec[i64]) -> Buckets:
    out = BytesWriter()
    for count in counts:
        write_i64_le(out, count)
    return Buckets(offset, out.getvalue())


def add_at(counts: vec[i64], index: i64, count: int) -> None:
    counts[index] = _added(counts[index], signed(count))
