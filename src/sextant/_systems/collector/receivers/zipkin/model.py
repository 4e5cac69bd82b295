"""Decodes Zipkin v2 spans from JSON and protobuf."""

import ipaddress
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import orjson
from google.protobuf.message import DecodeError

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._shared.wire.proto.classes import messages

_MICROSECOND: Final = 1000
_KINDS: Final = ("", "CLIENT", "SERVER", "PRODUCER", "CONSUMER")
_PROTO: Final = messages(
    "zipkin.proto3",
    """
Endpoint: 1 service_name string, 2 ipv4 bytes, 3 ipv6 bytes, 4 port int32
Annotation: 1 timestamp fixed64, 2 value string
Tag: 1 key string, 2 value string
Span: 1 trace_id bytes, 2 parent_id bytes, 3 id bytes, 4 kind int32, 5 name string, 6 timestamp fixed64, \
    7 duration uint64, 8 local_endpoint Endpoint, 9 remote_endpoint Endpoint, 10 annotations *Annotation, \
    11 tags *Tag, 12 debug bool, 13 shared bool
ListOfSpans: 1 spans *Span
""",
)


class SpanError(ValueError):
    """A request is not a valid list of Zipkin spans."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A Zipkin endpoint: the local or remote side of a span."""

    service: str = ""
    address: str = ""
    port: int = 0


@dataclass(slots=True)
class ZipkinSpan:
    """A Zipkin span. Times are in nanoseconds, and ``start`` is 0 if unknown."""

    trace_id: bytes
    span_id: bytes
    parent_id: bytes = b""
    name: str = ""
    kind: str = ""
    start: int = 0
    duration: int = 0
    local: Endpoint = Endpoint()
    remote: Endpoint = Endpoint()
    annotations: list[tuple[int, str]] = field(default_factory=list)
    tags: dict[str, str] = field(default_factory=dict)


def hex_id(text: Any, size: int, what: str) -> bytes:
    """Parse a hexadecimal ID into ``size`` bytes, padding it with leading zeros.

    ``what`` names the field in the error message.

    Raises:
        SpanError: the text is empty, too long or not hexadecimal.

    """
    if isinstance(text, str) and 0 < len(text) <= 2 * size:
        try:
            return bytes.fromhex(text.rjust(2 * size, "0"))
        except ValueError:
            pass
    raise SpanError(f"valid {what} required, found {text!r:.50}")


def loaded(data: bytes) -> list[dict[str, Any]]:
    """Parse a JSON array of objects.

    Raises:
        SpanError: the data is anything else.

    """
    try:
        found = orjson.loads(data)
    except orjson.JSONDecodeError as error:
        raise SpanError(str(error)) from error
    if not isinstance(found, list) or not all(isinstance(entry, dict) for entry in found):
        raise SpanError("json: cannot unmarshal into a list of spans")
    return found


def spans_of_json(data: bytes) -> Iterator[ZipkinSpan]:
    """Decode Zipkin v2 spans from JSON.

    Raises:
        SpanError: the request is malformed.

    """
    for entry in with_checkpoints(loaded(data)):
        parent = entry.get("parentId")
        tags = entry.get("tags") or {}
        annotations = entry.get("annotations") or []
        if not isinstance(tags, dict) or not isinstance(annotations, list):
            raise SpanError("json: cannot unmarshal tags or annotations of a span")
        yield ZipkinSpan(
            hex_id(entry.get("traceId"), 16, "traceId"),
            hex_id(entry.get("id"), 8, "span id"),
            hex_id(parent, 8, "parentId") if parent else b"",
            str(entry.get("name") or ""),
            str(entry.get("kind") or "").upper(),
            microseconds(entry.get("timestamp")),
            microseconds(entry.get("duration")),
            _endpoint(entry.get("localEndpoint")),
            _endpoint(entry.get("remoteEndpoint")),
            [(microseconds(item.get("timestamp")), str(item.get("value", ""))) for item in annotations],
            {
                str(key): value if isinstance(value, str) else orjson.dumps(value).decode()
                for key, value in tags.items()
            },
        )


def microseconds(value: Any) -> int:
    """Convert a timestamp or duration from microseconds to nanoseconds.

    Raises:
        SpanError: it is invalid.

    """
    if not value:
        return 0
    if not isinstance(value, int | float) or not 0 <= value < 1 << 53:
        raise SpanError(f"valid timestamp or duration required, found {value!r:.50}")
    return int(value) * _MICROSECOND


def _endpoint(given: Any) -> Endpoint:
    if not isinstance(given, Mapping):  # a text can only be the service's name
        return Endpoint(given if isinstance(given, str) else "")
    port = given.get("port")
    if isinstance(port, float | str) and re.fullmatch(r"\d{1,5}(\.0)?", str(port)):
        port = int(float(port))
    address = given.get("ipv6") or given.get("ipv4") or ""
    return Endpoint(str(given.get("serviceName") or ""), str(address), port if isinstance(port, int) else 0)


def spans_of_protobuf(data: bytes) -> Iterator[ZipkinSpan]:
    """Decode Zipkin v2 spans from protobuf.

    Raises:
        SpanError: the request is malformed.

    """
    try:
        found = _PROTO["ListOfSpans"].FromString(data)
    except DecodeError as error:
        raise SpanError(str(error)) from error
    for span in with_checkpoints(found.spans):
        if len(span.trace_id) not in (8, 16) or len(span.id) != 8 or len(span.parent_id) not in (0, 8):
            raise SpanError("invalid length of a trace id or a span id")
        yield ZipkinSpan(
            span.trace_id.rjust(16, b"\0"),
            span.id,
            span.parent_id,
            span.name,
            _KINDS[span.kind] if 0 <= span.kind < len(_KINDS) else "",
            span.timestamp * _MICROSECOND,
            span.duration * _MICROSECOND,
            _packed_endpoint(span.local_endpoint),
            _packed_endpoint(span.remote_endpoint),
            [(item.timestamp * _MICROSECOND, item.value) for item in span.annotations],
            {tag.key: tag.value for tag in span.tags},
        )


def _packed_endpoint(given: Any) -> Endpoint:
    packed = given.ipv6 or given.ipv4
    address = str(ipaddress.ip_address(packed)) if len(packed) in (4, 16) else ""
    return Endpoint(given.service_name, address, given.port)
