"""Reads a metric with its data points from OTLP's bytes, and writes it again."""

from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._systems.collector.datapoints.histograms import Explicit, Exponential
from sextant._systems.collector.datapoints.points import Number, Point, Summary
from sextant._systems.collector.datapoints.scalars import read_uint32
from sextant._systems.collector.pdata.wire_reader import next_field, read_int64, read_text
from sextant._systems.collector.pdata.wire_writer import write_bytes, write_int, write_string
from sextant._systems.collector.wireplan.views import METRIC_NAME, View

# A metric's kind is the tag of its data, or 0 if it has none.
GAUGE: Final = 0x2A
SUM: Final = 0x3A
HISTOGRAM: Final = 0x4A
EXPONENTIAL_HISTOGRAM: Final = 0x52
SUMMARY: Final = 0x5A
KIND_NAMES: Final = {
    GAUGE: "gauge",
    SUM: "sum",
    HISTOGRAM: "histogram",
    EXPONENTIAL_HISTOGRAM: "exponential_histogram",
    SUMMARY: "summary",
}
KINDS: Final = {name: kind for kind, name in KIND_NAMES.items()}
DELTA: Final = 1
CUMULATIVE: Final = 2

_DESCRIPTION: Final = 0x12
_UNIT: Final = 0x1A
_POINTS: Final = 0x0A
TEMPORALITY: Final = 0x10
_IS_MONOTONIC: Final = 0x18
_STEPS_PER_CHECKPOINT: Final = 128


@final
class _Pace:
    """Spreads the checkpoints of time slices over loops, however the points are divided among metrics."""

    def __init__(self) -> None:
        self._steps: i64 = 0

    def step(self) -> None:
        self._steps += 1
        if self._steps % _STEPS_PER_CHECKPOINT == 0:
            checkpoint()


PACE: Final = _Pace()


@final
@mypyc_attr(acyclic=True)
class Metric:
    """A metric, whose data points are read when they are first asked for."""

    def __init__(self) -> None:
        self.name = ""
        self.description = b""
        self.unit = b""
        self.kind: i64 = 0
        self.temporality: i64 = 0
        self.is_monotonic = False
        self.other_fields = b""
        """The metadata and unknown fields, encoded."""
        self._points: list[Point] = []
        # The points in _data[_start:_end] have yet to be read.
        self._data = b""
        self._start: i64 = 0
        self._end: i64 = 0

    def read(self, data: bytes, at: i64, end: i64) -> None:
        """Read a ``Metric`` message that has at most one field of data."""
        others: list[bytes] = []
        while at < end:
            tag, start, field_end = next_field(data, at, end)
            if tag == METRIC_NAME:
                self.name = read_text(data, start, field_end)
            elif tag == _DESCRIPTION:
                self.description = data[start:field_end]
            elif tag == _UNIT:
                self.unit = data[start:field_end]
            elif tag in (GAUGE, SUM, HISTOGRAM, EXPONENTIAL_HISTOGRAM, SUMMARY):
                self.kind = tag
                self._read_data(data, start, field_end)
            else:
                others.append(data[at:field_end])
            at = field_end
        if others:
            self.other_fields = b"".join(others)

    def _read_data(self, data: bytes, at: i64, end: i64) -> None:
        self._data, self._start, self._end = data, at, end
        if self.kind in (GAUGE, SUMMARY):
            return
        while at < end:
            tag, start, at = next_field(data, at, end)
            if tag == TEMPORALITY:
                self.temporality = read_uint32(data, start, at)
            elif tag == _IS_MONOTONIC and self.kind == SUM:
                self.is_monotonic = read_int64(data, start, at) != 0

    def points(self) -> list[Point]:
        data, at, end = self._data, self._start, self._end
        while at < end:
            tag, start, at = next_field(data, at, end)
            if tag == _POINTS:
                PACE.step()
                self._points.append(read_point(self.kind, data, start, at))
        self._start = end
        return self._points

    def set_points(self, points: list[Point]) -> None:
        self._points = points
        self._start = self._end

    def set_kind(self, kind: i64, temporality: i64 = 0, is_monotonic: bool = False) -> None:
        self.kind = kind
        self.temporality = temporality
        self.is_monotonic = is_monotonic

    def without_points(self) -> Metric:
        """Return an empty copy, which does not keep the request in memory."""
        copy = Metric()
        copy.name = self.name
        copy.description = self.description
        copy.unit = self.unit
        copy.other_fields = self.other_fields
        copy.set_kind(self.kind, self.temporality, self.is_monotonic)
        return copy

    def encoded(self) -> bytes:
        out = BytesWriter()
        if self.name:
            write_string(out, METRIC_NAME, self.name)
        if self.description:
            write_bytes(out, _DESCRIPTION, self.description)
        if self.unit:
            write_bytes(out, _UNIT, self.unit)
        if self.kind:
            write_bytes(out, self.kind, self._encoded_data())
        out.write(self.other_fields)
        return out.getvalue()

    def _encoded_data(self) -> bytes:
        out, scratch = BytesWriter(), BytesWriter()
        for point in self.points():
            PACE.step()
            scratch.truncate(0)
            point.write(scratch)
            write_bytes(out, _POINTS, scratch.getvalue())
        if self.temporality:
            write_int(out, TEMPORALITY, self.temporality)
        if self.is_monotonic:
            write_int(out, _IS_MONOTONIC, 1)
        return out.getvalue()


def metric_of(view: View) -> Metric:
    """Return a copy of the metric in a view, with the changes that were made to the view."""
    view.has_data()  # leaves one of several fields of data
    if not view.is_intact():
        return parse_metric(view.encoded())
    metric = Metric()
    metric.read(view.data, view.start, view.end)
    return metric


def parse_metric(data: bytes) -> Metric:
    metric = Metric()
    metric.read(data, 0, len(data))
    return metric


def read_point(kind: i64, data: bytes, start: i64, end: i64) -> Point:
    """Read a data point in any valid encoding. Protobuf joins fields that come in pieces, such as unpacked ones."""
    point = _new_point(kind)
    point.read(data, start, end)
    if point.is_scattered:
        joined: bytes = point.schema.message_type.FromString(data[start:end]).SerializeToString()
        point = _new_point(kind)
        point.read(joined, 0, len(joined))
    return point


def parse_point(kind: i64, data: bytes) -> Point:
    return read_point(kind, data, 0, len(data))


def _new_point(kind: i64) -> Point:
    if kind == HISTOGRAM:
        return Explicit()
    if kind == EXPONENTIAL_HISTOGRAM:
        return Exponential()
    if kind == SUMMARY:
        return Summary()
    return Number()
