"""Decodes Jaeger spans from protobuf and Thrift."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Final

from google.protobuf.message import DecodeError

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._shared.wire.proto.classes import messages
from sextant._systems.collector.receivers.thrift import Fields, ThriftError

type Tags = dict[str, Any]

_SECOND: Final = 1_000_000_000
_MICROSECOND: Final = 1000
_PROTO: Final = messages(
    "jaeger.api_v2",
    """
Time: 1 seconds int64, 2 nanos int32
KeyValue: 1 key string, 2 v_type int32, 3 v_str string, 4 v_bool bool, 5 v_int64 int64, 6 v_float64 double, \
    7 v_binary bytes
Log: 1 timestamp Time, 2 fields *KeyValue
SpanRef: 1 trace_id bytes, 2 span_id bytes, 3 ref_type int32
Process: 1 service_name string, 2 tags *KeyValue
Span: 1 trace_id bytes, 2 span_id bytes, 3 operation_name string, 4 references *SpanRef, 5 flags uint32, \
    6 start_time Time, 7 duration Time, 8 tags *KeyValue, 9 logs *Log, 10 process Process, 11 process_id string, \
    12 warnings *string
Batch: 1 spans *Span, 2 process Process
PostSpansRequest: 1 batch Batch
""",
)
_PROTO_VALUES: Final = ("v_str", "v_bool", "v_int64", "v_float64", "v_binary")
_THRIFT_VALUES: Final = (3, 4, 5, 6, 7)


@dataclass(frozen=True, slots=True)
class Process:
    """The process that emitted spans."""

    service: str = ""
    tags: Tags = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Reference:
    """A span reference: child-of if ``is_parent``, otherwise follows-from."""

    trace_id: bytes
    span_id: bytes
    is_parent: bool


@dataclass(frozen=True, slots=True)
class JaegerSpan:
    """A Jaeger span. Times are in nanoseconds."""

    process: Process
    trace_id: bytes
    span_id: bytes
    parent_id: bytes
    name: str
    references: list[Reference]
    start: int
    duration: int
    tags: Tags
    logs: list[tuple[int, Tags]]


def spans_of_protobuf(data: bytes) -> Iterator[JaegerSpan]:
    """Decode the spans of a protobuf ``PostSpansRequest``.

    Raises:
        ValueError: it is malformed.

    """
    try:
        batch = _PROTO["PostSpansRequest"].FromString(data).batch
    except DecodeError as error:
        raise ValueError(str(error)) from error
    common = _process(batch.process)
    for span in with_checkpoints(batch.spans):
        references = [
            Reference(_id(reference.trace_id, 16), _id(reference.span_id, 8), not reference.ref_type)
            for reference in span.references
        ]
        trace_id = _id(span.trace_id, 16)
        yield JaegerSpan(
            _process(span.process) if span.HasField("process") else common,
            trace_id,
            _id(span.span_id, 8),
            _parent(trace_id, references),
            span.operation_name,
            references,
            _nanoseconds(span.start_time),
            _nanoseconds(span.duration),
            _tags(span.tags),
            [(_nanoseconds(log.timestamp), _tags(log.fields)) for log in span.logs],
        )


def _parent(trace_id: bytes, references: list[Reference]) -> bytes:
    """Return the parent span ID: the child-of reference within the same trace, or else a follows-from one."""
    same = [reference for reference in references if reference.trace_id == trace_id]
    found = next((reference for reference in same if reference.is_parent), same[0] if same else None)
    return found.span_id if found is not None else b""


def _process(process: Any) -> Process:
    return Process(process.service_name, _tags(process.tags))


def _tags(pairs: Any) -> Tags:
    return {
        pair.key: getattr(pair, _PROTO_VALUES[pair.v_type])
        if 0 <= pair.v_type < len(_PROTO_VALUES)
        else f'<Unknown Jaeger TagType "{pair.v_type}">'
        for pair in pairs
    }


def _nanoseconds(time: Any) -> int:
    return max(0, int(time.seconds * _SECOND + time.nanos))


def _id(data: bytes, size: int) -> bytes:
    if len(data) > size:
        raise ValueError(f"invalid length for {'TraceID' if size == 16 else 'SpanID'}")
    return data.rjust(size, b"\0")


def spans_of_thrift(batch: Fields) -> Iterator[JaegerSpan]:
    """Decode the spans of a Jaeger Thrift ``Batch``.

    Raises:
        ThriftError: a field has the wrong type.

    """
    try:
        process = batch.get(1, {})
        common = Process(_text(process.get(1)), _thrift_tags(process.get(2)))
        for span in with_checkpoints(batch.get(2, ())):
            yield _thrift_span(span, common)
    except (AttributeError, TypeError, IndexError, KeyError) as error:
        raise ThriftError(f"this is no batch of spans: {error}") from error


def _thrift_span(span: Fields, process: Process) -> JaegerSpan:
    references = [
        Reference(
            _number(reference.get(3), 8) + _number(reference.get(2), 8),
            _number(reference.get(4), 8),
            not reference.get(1, 0),
        )
        for reference in span.get(6, ())
    ]
    trace_id = _number(span.get(2), 8) + _number(span.get(1), 8)
    return JaegerSpan(
        process,
        trace_id,
        _number(span.get(3), 8),
        _number(span.get(4), 8) if span.get(4) else _parent(trace_id, references),
        _text(span.get(5)),
        references,
        max(0, span.get(8, 0)) * _MICROSECOND,
        max(0, span.get(9, 0)) * _MICROSECOND,
        _thrift_tags(span.get(10)),
        [(max(0, log.get(1, 0)) * _MICROSECOND, _thrift_tags(log.get(2))) for log in span.get(11, ())],
    )


def _thrift_tags(pairs: list[Fields] | None) -> Tags:
    """Decode Jaeger Thrift tags, whose values are strings, doubles, bools, integers or bytes."""
    tags: Tags = {}
    for pair in pairs or ():
        value = pair.get(_THRIFT_VALUES[pair.get(2, 0)])
        tags[_text(pair.get(1))] = _text(value) if pair.get(2, 0) == 0 else value
    return tags


def _number(value: int | None, size: int) -> bytes:
    return ((value or 0) % (1 << 64)).to_bytes(size, "big")


def _text(data: bytes | None) -> str:
    return (data or b"").decode(errors="replace")
