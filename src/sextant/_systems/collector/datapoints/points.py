"""Data points, and the two types without buckets: numbers and summaries."""

import math
from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le, read_i64_le
from librt.vecs import append, vec
from mypy_extensions import i64, mypyc_attr
from opentelemetry.proto.metrics.v1.metrics_pb2 import NumberDataPoint, SummaryDataPoint

from sextant._systems.collector.datapoints.identity import canonical_attributes
from sextant._systems.collector.datapoints.scalars import checked_int64, read_uint32, signed, write_float, write_uint64
from sextant._systems.collector.pdata.wire_reader import Key, next_field, read_uint64
from sextant._systems.collector.pdata.wire_writer import write_bytes, write_double, write_fixed64, write_int
from sextant._systems.collector.wireplan.attributes import Attributes, find_attribute, read_attributes

AS_DOUBLE: Final = 0x21
AS_INT: Final = 0x31
COUNT: Final = 0x21
SUM: Final = 0x29
_START_TIME: Final = 0x11
_TIME: Final = 0x19
_QUANTILE_VALUES: Final = 0x32
_QUANTILE: Final = 0x09
_VALUE: Final = 0x11
_NO_RECORDED_VALUE: Final = 1


@final
class Schema:
    """A type of data point: its protobuf class, and the tags that it gives to the fields of ``Point``."""

    def __init__(self, message_type: Any) -> None:
        fields = message_type.DESCRIPTOR.fields_by_name
        self.message_type = message_type
        self.attributes_tag: i64 = fields["attributes"].number << 3 | 2
        self.exemplars_tag: i64 = fields["exemplars"].number << 3 | 2 if "exemplars" in fields else -1
        self.flags_tag: i64 = fields["flags"].number << 3


_NUMBER: Final = Schema(NumberDataPoint)
_SUMMARY: Final = Schema(SummaryDataPoint)


@mypyc_attr(acyclic=True)
class Point:
    """A data point. ``attributes``, ``exemplars`` and ``unknown`` are encoded fields, with their tags.

    A point does not refer to the request that it was read from, so keeping it does not keep that in memory.
    """

    def __init__(self, schema: Schema) -> None:
        self.schema = schema
        self.attributes = b""
        self.exemplars = b""
        self.unknown = b""
        self.start_time = 0
        self.time = 0
        self.flags = 0
        self.is_scattered = False
        """Whether ``read`` met a field in several pieces, and has kept only the last."""

    def read(self, data: bytes, at: i64, end: i64) -> None:
        attributes_tag, exemplars_tag = self.schema.attributes_tag, self.schema.exemplars_tag
        unknown: list[bytes] | None = None
        while at < end:
            tag, start, field_end = next_field(data, at, end)
            if tag == _TIME:
                self.time = read_uint64(data, start)
            elif tag == _START_TIME:
                self.start_time = read_uint64(data, start)
            elif tag == attributes_tag:
                field_end = _end_of_run(data, tag, field_end, end)
                self.is_scattered |= len(self.attributes) > 0
                self.attributes = data[at:field_end]
            elif tag == exemplars_tag:
                field_end = _end_of_run(data, tag, field_end, end)
                self.is_scattered |= len(self.exemplars) > 0
                self.exemplars = data[at:field_end]
            elif tag == self.schema.flags_tag:
                self.flags = read_uint32(data, start, field_end)
            elif not self.read_value(tag, data, start, field_end):
                unknown = unknown or []
                unknown.append(data[at:field_end])
            at = field_end
        if unknown is not None:
            self.unknown = b"".join(unknown)

    def write(self, out: BytesWriter) -> None:
        write_uint64(out, _START_TIME, self.start_time)
        write_uint64(out, _TIME, self.time)
        self.write_values(out)
        out.write(self.attributes)
        out.write(self.exemplars)
        if self.flags:
            write_int(out, self.schema.flags_tag, self.flags)
        out.write(self.unknown)

    def encoded(self) -> bytes:
        out = BytesWriter()
        self.write(out)
        return out.getvalue()

    def copy(self) -> Point:
        copy = self.copy_values()
        copy.attributes = self.attributes
        copy.exemplars = self.exemplars
        copy.unknown = self.unknown
        copy.start_time = self.start_time
        copy.time = self.time
        copy.flags = self.flags
        return copy

    def derive_from(self, source: Point) -> None:
        """Take the attributes and times of a point of any type."""
        self.attributes = retagged(source.attributes, self.schema.attributes_tag)
        self.start_time = source.start_time
        self.time = source.time

    def extend_interval(self, earlier: Point) -> None:
        """Make the times cover those of another delta too."""
        if earlier.start_time:
            self.start_time = min(self.start_time, earlier.start_time)
        self.time = max(self.time, earlier.time)

    def is_recorded(self) -> bool:
        return not self.flags & _NO_RECORDED_VALUE

    def identity(self) -> bytes:
        return canonical_attributes(self.attributes, self.schema.attributes_tag)

    def label(self, key: Key) -> str | None:
        """Return an attribute's value if that is a string."""
        pair = find_attribute(self.attributes, self.schema.attributes_tag, 0, len(self.attributes), key)
        return None if pair is None else pair.text()

    def labels(self) -> Attributes:
        """Return a copy of the attributes, which can be edited and given to ``set_labels``."""
        return read_attributes(self.attributes, self.schema.attributes_tag, 0, len(self.attributes))

    def set_labels(self, labels: Attributes) -> None:
        if not labels.is_intact():
            out = BytesWriter()
            labels.write(out, self.schema.attributes_tag)
            self.attributes = out.getvalue()

    def set_label(self, key: Key, value: object) -> None:
        labels = self.labels()
        labels.entry(key).set(value)
        self.set_labels(labels)

    # what each type implements

    def read_value(self, tag: i64, data: bytes, start: i64, end: i64) -> bool:
        """Read a field of this type of point, or return False if it has none with the ``tag``."""
        raise NotImplementedError

    def write_values(self, out: BytesWriter) -> None:
        raise NotImplementedError

    def copy_values(self) -> Point:
        """Return a copy without the fields that all points have."""
        raise NotImplementedError

    def add(self, total: Point) -> bool:
        """Add a stream's ``total`` to this delta, or return False if their buckets do not match."""
        raise NotImplementedError

    def subtract(self, earlier: Point) -> bool:
        """Subtract an earlier cumulative point, or return False and change no value if the stream was reset.

        The buckets of ``earlier`` may be made as coarse as this point's.
        """
        raise NotImplementedError

    def multiply(self, factor: float) -> None:
        """Convert the measurements to another unit."""
        raise NotImplementedError


def _end_of_run(data: bytes, tag: i64, at: i64, end: i64) -> i64:
    """Return the position after the fields with this ``tag`` that follow each other from ``at`` on."""
    while at < end and data[at] == tag:
        at = next_field(data, at, end)[2]
    return at


def retagged(fields: bytes, tag: i64) -> bytes:
    """Return repeated message fields with another tag."""
    at: i64 = 0
    end: i64 = len(fields)
    if not end or fields[0] == tag:
        return fields
    out = BytesWriter()
    while at < end:
        _tag, start, at = next_field(fields, at, end)
        write_bytes(out, tag, fields[start:at])
    return out.getvalue()


@final
@mypyc_attr(acyclic=True)
class Number(Point):
    """A point of a gauge or sum. ``value_tag`` says which of its two values is set, if any. The other is 0."""

    def __init__(self) -> None:
        super().__init__(_NUMBER)
        self.value_tag: i64 = 0
        self.integer = 0
        self.double = 0.0

    def as_float(self) -> float:
        return float(self.integer) if self.value_tag == AS_INT else self.double

    def set_integer(self, value: int) -> None:
        self.integer = checked_int64(value)
        self.double = 0.0
        self.value_tag = AS_INT

    def set_double(self, value: float) -> None:
        self.integer = 0
        self.double = value
        self.value_tag = AS_DOUBLE

    def read_value(self, tag: i64, data: bytes, start: i64, end: i64) -> bool:  # noqa: ARG002
        if tag == AS_INT:
            self.set_integer(read_i64_le(data, start))
        elif tag == AS_DOUBLE:
            self.set_double(read_f64_le(data, start))
        else:
            return False
        return True

    def write_values(self, out: BytesWriter) -> None:
        if self.value_tag == AS_INT:
            write_fixed64(out, AS_INT, self.integer)
        elif self.value_tag == AS_DOUBLE:
            write_double(out, AS_DOUBLE, self.double)

    def copy_values(self) -> Point:
        copy = Number()
        copy.value_tag = self.value_tag
        copy.integer = self.integer
        copy.double = self.double
        return copy

    def add(self, total: Point) -> bool:
        assert isinstance(total, Number)
        value_tag = self.value_tag or total.value_tag
        if value_tag == AS_INT:
            self.set_integer(total.integer + self.integer)
        elif value_tag == AS_DOUBLE:
            self.set_double(total.double + self.double)
        return True

    def subtract(self, earlier: Point) -> bool:
        assert isinstance(earlier, Number)
        if self.double < earlier.double or self.integer < earlier.integer:
            return False
        if self.value_tag == AS_DOUBLE:
            self.double -= earlier.double
        else:
            self.set_integer(signed(self.integer - earlier.integer))  # wraps, as in Go
        return True

    def multiply(self, factor: float) -> None:
        if self.value_tag == AS_INT:
            self.set_integer(int(float(self.integer) * factor))
        elif self.value_tag == AS_DOUBLE:
            self.double *= factor


@mypyc_attr(acyclic=True)
class Distribution(Point):
    """A point with the count and the sum of many measurements. A missing sum is 0."""

    def __init__(self, schema: Schema) -> None:
        super().__init__(schema)
        self.count = 0
        self.sum = 0.0
        self.has_sum = False

    def subtract_totals(self, earlier: Distribution) -> None:
        self.count -= earlier.count
        if self.has_sum and not math.isnan(self.sum):
            change = self.sum - earlier.sum
            self.sum = 0.0 if math.isnan(change) else change


@final
@mypyc_attr(acyclic=True)
class Summary(Distribution):
    """A point of a summary. ``quantiles`` holds a quantile, its value, the next quantile and so on."""

    def __init__(self) -> None:
        super().__init__(_SUMMARY)
        self.has_sum = True
        self.quantiles = vec[float]()

    def read_value(self, tag: i64, data: bytes, start: i64, end: i64) -> bool:
        if tag == COUNT:
            self.count = read_uint64(data, start)
        elif tag == SUM:
            self.sum = read_f64_le(data, start)
        elif tag == _QUANTILE_VALUES:
            self._read_quantile(data, start, end)
        else:
            return False
        return True

    def _read_quantile(self, data: bytes, at: i64, end: i64) -> None:
        quantile = value = 0.0
        while at < end:
            tag, start, at = next_field(data, at, end)
            if tag == _QUANTILE:
                quantile = read_f64_le(data, start)
            elif tag == _VALUE:
                value = read_f64_le(data, start)
        self.quantiles = append(append(self.quantiles, quantile), value)

    def write_values(self, out: BytesWriter) -> None:
        write_uint64(out, COUNT, self.count)
        write_float(out, SUM, self.sum)
        pair = BytesWriter()
        for index in range(0, len(self.quantiles), 2):
            pair.truncate(0)
            write_float(pair, _QUANTILE, self.quantiles[index])
            write_float(pair, _VALUE, self.quantiles[index + 1])
            write_bytes(out, _QUANTILE_VALUES, pair.getvalue())

    def copy_values(self) -> Point:
        copy = Summary()
        copy.count = self.count
        copy.sum = self.sum
        copy.quantiles = self.quantiles[:]
        return copy

    def subtract(self, earlier: Point) -> bool:
        assert isinstance(earlier, Summary)
        if self.count < earlier.count:
            return False
        self.count -= earlier.count
        self.sum -= earlier.sum
        return True

    def multiply(self, factor: float) -> None:
        self.sum *= factor
        for index in range(1, len(self.quantiles), 2):
            self.quantiles[index] = self.quantiles[index] * factor
