"""Writes the metrics of one scrape as OTLP's bytes. Upstream counterpart: the receiver's ``metricfamily.go``."""

import math
from binascii import unhexlify
from typing import Final, final

from librt.strings import BytesWriter, read_f64_le, read_i64_le, write_f64_le, write_i64_le
from mypy_extensions import i64

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.promlib.columns.keys import next_label
from sextant._shared.promlib.columns.packed import (
    BOUNDS_AT,
    COUNT_AT,
    EXEMPLAR_LABELS_AT,
    EXEMPLAR_VALUE_AT,
    SCHEMA_AT,
    SUM_AT,
    ZERO_COUNT_AT,
    ZERO_THRESHOLD_AT,
    bucket_offsets,
)
from sextant._shared.wire.protobuf.writer import (
    field_size,
    write_bytes,
    write_double,
    write_fixed64,
    write_header,
    write_int,
    write_varint,
    zigzag,
)
from sextant._systems.collector.pdata.wire_writer import write_key_value
from sextant._systems.collector.receivers.prometheus.otlp.grouping import (
    EXPONENTIAL_HISTOGRAM,
    GAUGE,
    HISTOGRAM,
    ITEMS_BETWEEN_CHECKPOINTS,
    SUM,
    SUMMARY,
    Family,
    Point,
)

_MAX_BUCKETS: Final = 100_000
"""The most buckets on one side of an exponential histogram, including empty ones in between."""
_MAX_MILLISECONDS: Final = 9_223_372_036_854
_TWO_TO_63: Final = 9223372036854775808.0
_CUMULATIVE: Final = 2
_NO_RECORDED_VALUE: Final = 1

# ScopeMetrics, and the data of a Metric
_METRIC: Final = 0x12
_DATA_POINT: Final = 0x0A
_TEMPORALITY: Final = 0x10
_IS_MONOTONIC: Final = 0x18
# Data points
_START_TIME: Final = 0x11
_TIME: Final = 0x19
_AS_DOUBLE: Final = 0x21
_COUNT: Final = 0x21
_SUM: Final = 0x29
_FLAGS: Final = 0x40
_NUMBER_EXEMPLAR: Final = 0x2A
_QUANTILE_VALUE: Final = 0x32
_BUCKET_COUNTS: Final = 0x32
_EXPLICIT_BOUNDS: Final = 0x3A
_HISTOGRAM_EXEMPLAR: Final = 0x42
_HISTOGRAM_FLAGS: Final = 0x50
_SCALE: Final = 0x30
_ZERO_COUNT: Final = 0x39
_POSITIVE: Final = 0x42
_NEGATIVE: Final = 0x4A
_EXPONENTIAL_EXEMPLAR: Final = 0x5A
_ZERO_THRESHOLD: Final = 0x71
# ValueAtQuantile, Buckets and Exemplar
_QUANTILE: Final = 0x09
_VALUE: Final = 0x11
_OFFSET: Final = 0x08
_COUNTS: Final = 0x12
_EXEMPLAR_TIME: Final = 0x11
_EXEMPLAR_VALUE: Final = 0x19
_SPAN_ID: Final = 0x22
_TRACE_ID: Final = 0x2A
_FILTERED_ATTRIBUTE: Final = 0x3A


@final
class PackedColumn:
    """Packed histograms or exemplars. ``firsts`` has the first row of each place and a final total, in 8 bytes each."""

    def __init__(self, packed: list[bytes], firsts: bytes) -> None:
        self.packed = packed
        self._firsts = firsts

    def first_row(self, place: i64) -> i64:
        return read_i64_le(self._firsts, 8 * place)


@final
class MetricWriter:
    """Writes the samples of one scrape. Places beyond ``values`` are stale markers.

    ``values``, ``times`` and ``start_times`` have 8 bytes for each place.
    """

    def __init__(
        self, values: bytes, times: bytes, start_times: bytes, histograms: PackedColumn, exemplars: PackedColumn
    ) -> None:
        self._values = values
        self._live: i64 = len(values) // 8
        self._times = times
        self._start_times = start_times
        self._histograms = histograms
        self._exemplars = exemplars
        self._point = BytesWriter()
        self._visited: i64 = 0
        self.point_count: i64 = 0

    def write(self, out: BytesWriter, family: Family) -> None:
        """Append a metric to a ``ScopeMetrics``, unless it has no valid data points."""
        data = BytesWriter()
        kind = family.kind
        for point in family.points:
            if self._visited % ITEMS_BETWEEN_CHECKPOINTS == 0:
                checkpoint()
            self._visited += 1
            self._point.truncate(0)
            if self._write_point(kind, point):
                write_bytes(data, _DATA_POINT, self._point.getvalue())
                self.point_count += 1
        if len(data) == 0:
            return
        if kind not in (GAUGE, SUMMARY):
            write_int(data, _TEMPORALITY, _CUMULATIVE)
        if kind == SUM and family.metadata.type == "counter":
            write_int(data, _IS_MONOTONIC, 1)
        write_header(out, _METRIC, len(family.header) + field_size(len(data)))
        out.write(family.header)
        write_bytes(out, kind, data.getvalue())

    def _write_point(self, kind: int, point: Point) -> bool:
        """Write the fields of a data point, and return whether it is valid."""
        place = point.value if point.value >= 0 else point.count
        if place < 0:
            return False
        out = self._point
        out.write(point.attributes)
        if kind != GAUGE and (start := self._start_time(point, place)) != 0:
            write_fixed64(out, _START_TIME, start)
        write_fixed64(out, _TIME, _nanoseconds(read_i64_le(self._times, 8 * place)))
        if kind == SUMMARY:
            self._write_summary(point)
        elif point.value < 0:
            return self._write_classic(point)
        elif kind in (HISTOGRAM, EXPONENTIAL_HISTOGRAM):
            return self._write_native(kind, place)
        elif place >= self._live:
            write_int(out, _FLAGS, _NO_RECORDED_VALUE)
        else:
            write_double(out, _AS_DOUBLE, self._value(place))
            self._write_exemplars(_NUMBER_EXEMPLAR, place)
        return True

    def _value(self, place: i64) -> float:
        return read_f64_le(self._values, 8 * place) if 0 <= place < self._live else math.nan

    def _start_time(self, point: Point, place: i64) -> i64:
        created = self._value(point.created) * 1000
        if 0 <= created < _TWO_TO_63:
            return _nanoseconds(int(created))
        return _nanoseconds(read_i64_le(self._start_times, 8 * place))

    def _write_totals(self, point: Point, flags_tag: i64) -> bool:
        """Write the count and the sum, or the flag of a stale point. Return whether the point is live."""
        if point.count >= self._live:
            write_int(self._point, flags_tag, _NO_RECORDED_VALUE)
            return False
        write_fixed64(self._point, _COUNT, _unsigned(self._value(point.count)))
        if 0 <= point.total < self._live:
            write_double(self._point, _SUM, self._value(point.total))
        return True

    def _write_summary(self, point: Point) -> None:
        is_live = self._write_totals(point, _FLAGS)
        for part in point.sorted_parts():
            write_header(self._point, _QUANTILE_VALUE, 18)
            write_double(self._point, _QUANTILE, part.bound)
            write_double(self._point, _VALUE, self._value(part.place) if is_live else 0.0)

    def _write_classic(self, point: Point) -> bool:
        out = self._point
        is_live = self._write_totals(point, _HISTOGRAM_FLAGS)
        buckets = [part for part in point.sorted_parts() if part.bound != math.inf]
        write_header(out, _BUCKET_COUNTS, 8 * len(buckets) + 8)
        below = 0.0
        for at in range(len(buckets) + 1):
            place = buckets[at].place if at < len(buckets) else point.count
            cumulative = self._value(place) if is_live else 0.0
            if not below <= cumulative < math.inf:
                return False
            write_i64_le(out, _unsigned(cumulative - below))
            below = cumulative
        if buckets:
            write_header(out, _EXPLICIT_BOUNDS, 8 * len(buckets))
            for part in buckets:
                write_f64_le(out, part.bound)
        if is_live and self._exemplars.packed:
            for part in point.parts:
                self._write_exemplars(_HISTOGRAM_EXEMPLAR, part.place)
            self._write_exemplars(_HISTOGRAM_EXEMPLAR, point.total)
            self._write_exemplars(_HISTOGRAM_EXEMPLAR, point.count)
        return True

    def _write_native(self, kind: int, place: i64) -> bool:
        out = self._point
        if place >= self._live:
            write_int(out, _HISTOGRAM_FLAGS, _NO_RECORDED_VALUE)
            return True
        histogram = self._histograms.packed[self._histograms.first_row(place)]
        count, total = read_f64_le(histogram, COUNT_AT), read_f64_le(histogram, SUM_AT)
        write_fixed64(out, _COUNT, _unsigned(count))
        write_double(out, _SUM, total)
        if kind == HISTOGRAM:
            _write_custom_buckets(out, histogram)
            self._write_exemplars(_HISTOGRAM_EXEMPLAR, place)
            return True
        write_int(out, _SCALE, zigzag(read_i64_le(histogram, SCHEMA_AT)))
        write_fixed64(out, _ZERO_COUNT, _unsigned(read_f64_le(histogram, ZERO_COUNT_AT)))
        write_double(out, _ZERO_THRESHOLD, read_f64_le(histogram, ZERO_THRESHOLD_AT))
        self._write_exemplars(_EXPONENTIAL_EXEMPLAR, place)
        positive, negative, counts = bucket_offsets(histogram)
        if not _write_side(out, _POSITIVE, histogram, positive, negative, counts - positive):
            return False
        return _write_side(out, _NEGATIVE, histogram, negative, counts, counts - positive)

    def _write_exemplars(self, tag: i64, place: i64) -> None:
        column = self._exemplars
        if place < 0 or not column.packed:
            return
        exemplars = column.packed[column.first_row(place) : column.first_row(place + 1)]
        if len(exemplars) > 1:
            exemplars.sort(key=_time_and_value)
        for exemplar in exemplars:
            write_bytes(self._point, tag, _exemplar(exemplar))


def _write_custom_buckets(out: BytesWriter, histogram: bytes) -> None:
    first, end, counts = bucket_offsets(histogram)
    length = (first - BOUNDS_AT) // 8 + 1
    write_header(out, _BUCKET_COUNTS, 8 * length)
    at = first
    for index in range(length):
        if at < end and read_i64_le(histogram, at) == index:
            write_i64_le(out, _unsigned(read_f64_le(histogram, at + counts - first)))
            at += 8
        else:
            write_i64_le(out, 0)
    if length > 1:
        write_bytes(out, _EXPLICIT_BOUNDS, histogram[BOUNDS_AT:first])


def _write_side(out: BytesWriter, tag: i64, histogram: bytes, at: i64, end: i64, to_count: i64) -> bool:
    """Write the buckets whose indexes are from ``at`` to ``end``, unless they are too far apart."""
    if at == end:
        return True
    index = read_i64_le(histogram, at)
    if read_i64_le(histogram, end - 8) - index >= _MAX_BUCKETS:
        return False
    side = BytesWriter()
    write_int(side, _OFFSET, zigzag(index - 1))  # Prometheus' bucket i + 1 is OpenTelemetry's i
    counts = BytesWriter()
    while at < end:
        if read_i64_le(histogram, at) <= index:
            write_varint(counts, _unsigned(read_f64_le(histogram, at + to_count)))
            at += 8
        else:
            counts.append(0)
        index += 1
    write_bytes(side, _COUNTS, counts.getvalue())
    write_bytes(out, tag, side.getvalue())
    return True


def _time_and_value(exemplar: bytes) -> tuple[i64, float]:
    return read_i64_le(exemplar, 0), read_f64_le(exemplar, EXEMPLAR_VALUE_AT)


def _exemplar(packed: bytes) -> bytes:
    out = BytesWriter()
    time, number = _time_and_value(packed)
    write_fixed64(out, _EXEMPLAR_TIME, _nanoseconds(time))
    write_double(out, _EXEMPLAR_VALUE, number)
    at: i64 = EXEMPLAR_LABELS_AT
    while at < len(packed):
        name_start, name_end, value_start, at = next_label(packed, at)
        name, value = packed[name_start:name_end].decode(), packed[value_start:at]
        if len(value) == 32 and name.lower() == "trace_id" and _is_id(value):
            write_bytes(out, _TRACE_ID, unhexlify(value))
        elif len(value) == 16 and name.lower() == "span_id" and _is_id(value):
            write_bytes(out, _SPAN_ID, unhexlify(value))
        elif len(value):
            write_key_value(out, _FILTERED_ATTRIBUTE, name, value.decode())
    return out.getvalue()


def _is_id(text: bytes) -> bool:
    """Whether ``text`` is hexadecimal and not zero."""
    return not text.translate(None, b"0123456789abcdefABCDEF") and bool(text.lstrip(b"0"))


def _nanoseconds(milliseconds: i64) -> i64:
    """Convert a timestamp. One that is out of range becomes 0, which means unknown."""
    if 0 <= milliseconds <= _MAX_MILLISECONDS:
        return milliseconds * 1_000_000
    return 0


def _unsigned(count: float) -> i64:
    """Return the bits of a count as a ``uint64``, or 0 if it is out of range."""
    if 0 <= count < _TWO_TO_63:
        return int(count)
    if _TWO_TO_63 <= count < 2 * _TWO_TO_63:
        return int(count - 2 * _TWO_TO_63)
    return 0
