"""Editable views of encoded OTLP messages. A view reads only what is asked for, and copies the rest when written."""

from collections.abc import Callable, Sequence
from typing import Any, Final, final

from librt.strings import BytesWriter, read_i32_le
from mypy_extensions import i64, mypyc_attr
from opentelemetry.proto.common.v1 import common_pb2
from opentelemetry.proto.logs.v1 import logs_pb2
from opentelemetry.proto.metrics.v1 import metrics_pb2
from opentelemetry.proto.resource.v1 import resource_pb2
from opentelemetry.proto.trace.v1 import trace_pb2

from sextant._systems.collector.pdata.wire_reader import (
    Key,
    find_message,
    next_field,
    read_int64,
    read_text,
    read_uint64,
)
from sextant._systems.collector.pdata.wire_writer import (
    rewrite_length,
    varint_size,
    write_bytes,
    write_header,
    write_string,
)
from sextant._systems.collector.wireplan.attributes import Attributes, Pair, find_attribute, read_attributes, value_pair

METRIC_NAME: Final = 0x0A
SPAN_TRACE_ID: Final = 0x0A
SPAN_ID: Final = 0x12
SPAN_NAME: Final = 0x2A
SPAN_KIND: Final = 0x30
SPAN_PARENT_ID: Final = 0x22
SPAN_START_TIME: Final = 0x39
SPAN_END_TIME: Final = 0x41
_STATUS: Final = 0x7A
_CODE: Final = 0x18
_BODY: Final = 0x2A
_NO_TAG: Final = -1
_MAX_RESCANNED_BYTES: Final = 1024


@final
class Layout:
    """Where a message type has its attributes, its repeated ``children`` and its singular ``heads``.

    A head is the resource or the scope of a group, or the data of a metric, which is one of five types.
    """

    def __init__(
        self,
        message_type: Any,
        children: tuple[str, Layout] | None = None,
        heads: dict[str, Layout] | None = None,
    ) -> None:
        self.message_type = message_type
        self.attributes_tag = _tag_of(message_type, "attributes")
        self.children_tag: i64 = _NO_TAG if children is None else _tag_of(message_type, children[0])
        self.child = None if children is None else children[1]
        self.heads: dict[int, Layout] = {_tag_of(message_type, name): head for name, head in (heads or {}).items()}
        self.first_head_tag: i64 = min(self.heads, default=_NO_TAG)


def _tag_of(message_type: Any, name: str) -> i64:
    field = message_type.DESCRIPTOR.fields_by_name.get(name)
    if field is None:
        return _NO_TAG
    number: i64 = field.number
    return number << 3 | 2


def _resource_layout(module: Any, signal: str, items: str, item: Layout) -> Layout:
    name = signal.capitalize()
    scope = Layout(getattr(module, f"Scope{name}"), (items, item), {"scope": Layout(common_pb2.InstrumentationScope)})
    heads = {"resource": Layout(resource_pb2.Resource)}
    return Layout(getattr(module, f"Resource{name}"), (f"scope_{signal}", scope), heads)


def _points_layout(data: Any, point: Any) -> Layout:
    return Layout(data, ("data_points", Layout(point)))


_METRIC_DATA: Final = {
    "gauge": _points_layout(metrics_pb2.Gauge, metrics_pb2.NumberDataPoint),
    "sum": _points_layout(metrics_pb2.Sum, metrics_pb2.NumberDataPoint),
    "histogram": _points_layout(metrics_pb2.Histogram, metrics_pb2.HistogramDataPoint),
    "exponential_histogram": _points_layout(
        metrics_pb2.ExponentialHistogram, metrics_pb2.ExponentialHistogramDataPoint
    ),
    "summary": _points_layout(metrics_pb2.Summary, metrics_pb2.SummaryDataPoint),
}
SPAN: Final = Layout(trace_pb2.Span, ("events", Layout(trace_pb2.Span.Event)))
RESOURCE_SPANS: Final = _resource_layout(trace_pb2, "spans", "spans", SPAN)
_RESOURCE_LOGS: Final = _resource_layout(logs_pb2, "logs", "log_records", Layout(logs_pb2.LogRecord))
_RESOURCE_METRICS: Final = _resource_layout(
    metrics_pb2, "metrics", "metrics", Layout(metrics_pb2.Metric, None, _METRIC_DATA)
)
LAYOUTS: Final = {
    "traces": Layout(trace_pb2.TracesData, ("resource_spans", RESOURCE_SPANS)),
    "logs": Layout(logs_pb2.LogsData, ("resource_logs", _RESOURCE_LOGS)),
    "metrics": Layout(metrics_pb2.MetricsData, ("resource_metrics", _RESOURCE_METRICS)),
}


@final
@mypyc_attr(acyclic=True)
class View:
    """The message in ``data[start:end]``. Its attributes, body, head and children override the bytes once opened.

    ``field`` is where the message's tag is in its parent's bytes, or -1 if its own bytes were replaced.
    """

    def __init__(self, layout: Layout, data: bytes, field: i64, start: i64, end: i64) -> None:
        self.layout = layout
        self.data = data
        self.field = field
        self.start = start
        self.end = end
        self.head_tag: i64 = _NO_TAG
        self.is_decoded = False
        self._head: View | None = None
        self._attributes: Attributes | None = None
        self._body: Pair | None = None
        self._children: list[View] | None = None
        self._has_lost_children = False
        self._message: Any = None
        # The first scan of the fields records these to speed up later ones: a bit for each field number (modulo 32)
        # that occurs, or 0 before that scan; one for each that recurs; and a run of attributes, which can be skipped.
        self._field_bitmap: i64 = 0
        self._repeated_bitmap: i64 = 0
        self._run_start: i64 = -1
        self._run_end: i64 = -1
        self._was_peeked = False
        self._field_ranges: dict[int, tuple[int, int]] | None = None
        self._child_count: i64 = -1
        # the string field that was read last
        self._text_tag: i64 = _NO_TAG
        self._text = ""

    # scalar fields, by tag

    def text(self, tag: i64) -> str:
        if tag != self._text_tag:
            start, end = self._find(tag)
            self._text = read_text(self.data, start, end) if start < end else ""
            self._text_tag = tag
        return self._text

    def boolean(self, tag: i64) -> bool:
        start, end = self._find(tag)
        return start < end and read_int64(self.data, start, end) != 0

    def binary(self, tag: i64) -> bytes:
        start, end = self._find(tag)
        return self.data[start:end]

    def enum(self, tag: i64) -> int:
        start, end = self._find(tag)
        return ((read_int64(self.data, start, end) + 0x8000_0000) & 0xFFFF_FFFF) - 0x8000_0000 if start < end else 0

    def fixed32(self, tag: i64) -> int:
        start, end = self._find(tag)
        return int(read_i32_le(self.data, start)) & 0xFFFF_FFFF if start < end else 0

    def fixed64(self, tag: i64) -> int:
        start, end = self._find(tag)
        return read_uint64(self.data, start) if start < end else 0

    def _find(self, wanted_tag: i64) -> tuple[i64, i64]:
        """Return where the content of the last field with this tag starts and ends. A missing one is empty."""
        if not self.is_enclosing() or self.end - self.start <= _MAX_RESCANNED_BYTES:
            return self._scan_fields(wanted_tag)
        ranges = self._field_ranges
        if ranges is None:
            ranges = self._field_ranges = {}
        if wanted_tag not in ranges:
            start, end = self._scan_fields(wanted_tag)
            ranges[wanted_tag] = int(start), int(end)
        content_start, content_end = ranges[wanted_tag]
        return content_start, content_end

    def is_enclosing(self) -> bool:
        """Whether nested messages have views. A large message then caches its fields' ranges for them."""
        return self._children is not None or self._head is not None

    def _scan_fields(self, wanted_tag: i64) -> tuple[i64, i64]:
        data, offset, end, attributes_tag = self.data, self.start, self.end, self.layout.attributes_tag
        content_start: i64 = 0
        content_end: i64 = 0
        if self._field_bitmap and not self._field_bitmap >> ((wanted_tag >> 3) & 31) & 1:
            return content_start, content_end
        is_single = self._field_bitmap != 0 and not self._repeated_bitmap >> ((wanted_tag >> 3) & 31) & 1
        bitmap: i64 = 1
        while offset < end:
            if offset == self._run_start:
                offset = self._run_end
                continue
            tag, start, field_end = next_field(data, offset, end)
            bit: i64 = 1 << ((tag >> 3) & 31)
            self._repeated_bitmap |= bitmap & bit
            bitmap |= bit
            if tag == wanted_tag:
                if is_single:
                    return start, field_end
                content_start, content_end = start, field_end
            elif tag == attributes_tag and not self._field_bitmap:
                if offset != self._run_end:
                    self._run_start = offset
                self._run_end = field_end
            offset = field_end
        self._field_bitmap |= bitmap
        return content_start, content_end

    def inner(self, tag: i64) -> View:
        """Return a singular message field, such as a span's status, for reading its scalar fields."""
        if self._field_bitmap and not self._field_bitmap >> ((tag >> 3) & 31) & 1:
            return View(self.layout, self.data, -1, 0, 0)
        data, start, end = find_message(self.data, tag, self.start, self.end)
        return View(self.layout, data, -1, start, end)

    def replace_field(self, tag: i64, field: bytes, other_tag: i64 = _NO_TAG) -> None:
        """Put an encoded ``field`` in place of those with the ``tag`` or the ``other_tag``."""
        out = BytesWriter()
        self._copy_except(out, tag, other_tag, _NO_TAG)
        out.write(field)
        self._replace(out.getvalue())
        self._message = None

    def set_text(self, tag: i64, text: str) -> None:
        out = BytesWriter()
        write_string(out, tag, text)
        self.replace_field(tag, out.getvalue())

    def settled(self) -> View:
        """Return this view, with any changes to its decoded message encoded, so that its scalar fields can be used."""
        if self.is_decoded:
            self._store_decoded()
        return self

    # any other field

    def to_message(self) -> Any:
        """Return a decoded copy with all changes."""
        return self.layout.message_type.FromString(self.encoded())

    def set_message(self, message: Any) -> None:
        self.set_encoded(message.SerializeToString())

    def set_encoded(self, data: bytes) -> None:
        """Replace the whole message, and forget the parts that were opened."""
        self._replace(data)
        self._head = self._attributes = self._body = self._children = self._message = None
        self.is_decoded = self._has_lost_children = False
        self.head_tag = _NO_TAG
        self._child_count = -1

    def decoded(self) -> Any:
        """Return the decoded message. Whatever has been opened may be out of date in it."""
        if self._message is None:
            self._message = self.layout.message_type.FromString(self.data[self.start : self.end])
        return self._message

    def mark_decoded(self) -> None:
        """Note that the message from ``decoded`` has been changed, so that scalar fields must be read from it."""
        self.is_decoded = True
        self.field = -1

    def _store_decoded(self) -> None:
        self._replace(self.decoded().SerializeToString())
        self.is_decoded = False

    def _replace(self, data: bytes) -> None:
        self.data = data
        self.field = -1
        self.start = 0
        self.end = len(data)
        self._field_bitmap = 0
        self._field_ranges = None
        self._text_tag = _NO_TAG
        self._run_start = self._run_end = -1

    # parts that are opened

    def attributes(self) -> Attributes:
        attributes = self._attributes
        if attributes is None:
            attributes = self._attributes = read_attributes(self.data, self.layout.attributes_tag, self.start, self.end)
            self._run_start, self._run_end = attributes.run_start, attributes.run_end
        return attributes

    def peek(self, key: Key) -> Pair | None:
        """Return an attribute for reading only, without opening the others."""
        if self._attributes is not None:
            return self._attributes.find(key)
        return find_attribute(self.data, self.layout.attributes_tag, self.start, self.end, key)

    def lookup(self, key: Key) -> Pair | None:
        """Return an attribute; a map or list can be edited. Only a first lookup of a scalar avoids indexing all."""
        if self._attributes is None and not self._was_peeked:
            self._was_peeked = True
            pair = self.peek(key)
            if pair is None or pair.is_scalar():
                return pair
        return self.attributes().find(key)

    def body(self) -> Pair:
        """Return a log record's body."""
        body = self._body
        if body is None:
            data, start, end = find_message(self.data, _BODY, self.start, self.end)
            body = self._body = value_pair(data, start, end)
        return body

    def head(self) -> View:
        """Return the resource or the scope of a group, or the data of a metric that ``has_data``."""
        head = self._head
        if head is None:
            if self.head_tag == _NO_TAG:
                self.head_tag = self.layout.first_head_tag
            data, start, end = find_message(self.data, self.head_tag, self.start, self.end)
            head = self._head = View(self.layout.heads[self.head_tag], data, 0, start, end)
        return head

    def has_data(self) -> bool:
        """Whether a metric has a type, which ``head_tag`` then tells."""
        if self.head_tag == _NO_TAG and self._find_data() > 1:
            self._store_decoded()  # protobuf knows which of several remains
            self._find_data()
        return self.head_tag != _NO_TAG

    def _find_data(self) -> i64:
        count: i64 = 0
        offset = self.start
        while offset < self.end:
            tag, _start, offset = next_field(self.data, offset, self.end)
            if tag >= self.layout.first_head_tag and tag in self.layout.heads:
                self.head_tag = tag
                count += 1
        return count

    def children(self) -> list[View]:
        """Return the resources of a request, the scopes of a resource, a scope's items, a span's events and so on."""
        children = self._children
        if children is not None:
            return children
        children = []
        data, offset, end, wanted_tag, layout = (
            self.data,
            self.start,
            self.end,
            self.layout.children_tag,
            self.layout.child,
        )
        assert layout is not None
        while offset < end:
            tag, start, field_end = next_field(data, offset, end)
            if tag == wanted_tag:
                children.append(View(layout, data, offset, start, field_end))
            offset = field_end
        self._children = children
        return children

    def child_count(self) -> i64:
        """Return the number of ``children``, without opening them."""
        if self._children is not None:
            return len(self._children)
        if self._child_count < 0:
            self._child_count = 0
            offset = self.start
            while offset < self.end:
                tag, _start, offset = next_field(self.data, offset, self.end)
                if tag == self.layout.children_tag:
                    self._child_count += 1
        return self._child_count

    def point_count(self) -> i64:
        """Return the number of a metric's data points."""
        return self.head().child_count() if self.has_data() else i64(0)

    def add_child(self, data: bytes) -> View:
        """Append an encoded message to the ``children``, and return its view."""
        layout = self.layout.child
        assert layout is not None
        child = View(layout, data, -1, 0, len(data))
        self.children().append(child)
        return child

    def keep_children(self, kept: list[View]) -> None:
        if len(kept) < len(self.children()):
            self._children = kept
            self._has_lost_children = True

    # writing

    def is_intact(self) -> bool:
        """Whether the bytes that the view was read from still describe it."""
        return (
            self.field >= 0
            and (self._attributes is None or self._attributes.is_intact())
            and (self._body is None or self._body.start >= 0)
            and (self._head is None or self._head.is_intact())
            and self._are_children_intact()
        )

    def _are_children_intact(self) -> bool:
        children = self._children
        if children is not None:
            for child in children:
                if not child.is_intact():
                    return False
        return not self._has_lost_children

    def encoded(self) -> bytes:
        """Return the message with all changes. Changed attributes and children follow the fields that are copied."""
        out = BytesWriter()
        self._write(out)
        return out.getvalue()

    def _write(self, out: BytesWriter) -> None:
        if self.is_decoded:
            self._store_decoded()
        head, body, attributes = self._head, self._body, self._attributes
        singular_tag = attributes_tag = children_tag = i64(_NO_TAG)
        if attributes is not None and not attributes.is_intact():
            attributes_tag = self.layout.attributes_tag
        if not self._are_children_intact():
            children_tag = self.layout.children_tag
        if head is not None and not head.is_intact():
            singular_tag = self.head_tag
            head.write_field(out, singular_tag, 0)
        elif body is not None and body.start < 0:
            singular_tag = _BODY
            write_bytes(out, singular_tag, body.encoded_value())
        self._copy_except(out, singular_tag, attributes_tag, children_tag)
        if attributes is not None and attributes_tag != _NO_TAG:
            attributes.write(out, attributes_tag)
        if children_tag != _NO_TAG:
            growth: i64 = 0
            for child in self.children():
                if child.is_intact():
                    out.write(child.data[child.field : child.end])
                else:
                    growth = child.write_field(out, children_tag, growth)

    def write_field(self, out: BytesWriter, tag: i64, growth: i64) -> i64:
        """Append the message as a field, and return by how much it has grown.

        Its length is estimated from the expected ``growth`` and patched afterwards. If the true length takes another
        number of varint bytes, the message is written again. An enclosing message whose estimate is near such a
        boundary is encoded separately instead, as writing it twice would be costly.
        """
        field_start, estimate = len(out), max(self.end - self.start + growth, i64(0))
        if self.is_enclosing() and varint_size(estimate >> 1) != varint_size(estimate << 1):
            write_bytes(out, tag, self.encoded())
            return 0
        write_header(out, tag, estimate)
        start = len(out)
        self._write(out)
        length = len(out) - start
        if varint_size(length) == varint_size(estimate):
            rewrite_length(out, start - varint_size(length), length)
        else:
            out.truncate(field_start)
            write_header(out, tag, length)
            self._write(out)
        return length - (self.end - self.start)

    def append_to(self, out: BytesWriter, tag: i64) -> None:
        """Append one of a parent's ``children`` as a field, with the ``tag`` that it has there."""
        if self.is_intact():
            out.write(self.data[self.field : self.end])
        else:
            self.write_field(out, tag, 0)

    def frame(self) -> bytes:
        """Return a group without its children, or a metric that ``has_data`` without that, with all changes."""
        out = BytesWriter()
        head = self.settled().head()
        if self.layout.child is not None:
            head.write_field(out, self.head_tag, 0)
        self._copy_except(out, self.layout.children_tag, self.head_tag, _NO_TAG)
        return out.getvalue()

    def shell(self) -> bytes:
        """Return the bytes that the message was read from, without its children."""
        out = BytesWriter()
        self._copy_except(out, self.layout.children_tag, _NO_TAG, _NO_TAG)
        return out.getvalue()

    def _copy_except(self, out: BytesWriter, first_tag: i64, second_tag: i64, third_tag: i64) -> None:
        data, offset, end = self.data, self.start, self.end
        copy_from = offset
        while offset < end:
            if offset == self._run_start:
                tag, field_end = self.layout.attributes_tag, self._run_end
            else:
                tag, _start, field_end = next_field(data, offset, end)
            if tag == first_tag or tag == second_tag or tag == third_tag:  # noqa: PLR1714, SIM109 - no tuple is built
                if copy_from < offset:
                    out.write(data[copy_from:offset])
                copy_from = field_end
            offset = field_end
        if copy_from < end:
            out.write(data[copy_from:end])


@final
class PayloadView:
    """The views of a payload's requests, which neighbouring processors edit in turn before they are written once."""

    def __init__(self, signal: str, parts: Sequence[bytes]) -> None:
        self._layout = LAYOUTS[signal]
        self.is_metrics = signal == "metrics"
        self.requests = [View(self._layout, part, 0, 0, len(part)) for part in parts]

    def change_decoded(self, change: Callable[[Any], None]) -> None:
        """Decode the requests as one message, let ``change`` edit it, and go on with the result."""
        message = self._layout.message_type.FromString(b"".join(self.parts()))
        change(message)
        data: bytes = message.SerializeToString()
        self.requests = [View(self._layout, data, 0, 0, len(data))]

    def resources(self) -> list[View]:
        return [resource for request in self.requests for resource in request.children()]

    def counts(self) -> list[int]:
        """Return the number of spans, data points or log records in each request."""
        return [self._count(request) for request in self.requests]

    def _count(self, request: View) -> int:
        count: i64 = 0
        for resource in request.children():
            for scope in resource.children():
                if not self.is_metrics:
                    count += scope.child_count()
                    continue
                for metric in scope.children():
                    count += metric.point_count()
        return count

    def parts(self) -> list[bytes]:
        return [request.data if request.is_intact() else request.encoded() for request in self.requests]


def status_code(span: View) -> int:
    return span.inner(_STATUS).enum(_CODE)
