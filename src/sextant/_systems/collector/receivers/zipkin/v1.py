"""Decodes Zipkin v1 spans from JSON and Thrift."""

import ipaddress
import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status, TracesData

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.ottl.values import Map, set_map
from sextant._systems.collector.receivers.thrift import BinaryReader, Fields, ThriftError
from sextant._systems.collector.receivers.zipkin.model import SpanError, hex_id, loaded, microseconds
from sextant._systems.collector.receivers.zipkin.translation import ABSENT_START, parsed

_UNKNOWN: Final = "unknown-service"
_KINDS: Final = {
    "cs": Span.SPAN_KIND_CLIENT,
    "cr": Span.SPAN_KIND_CLIENT,
    "ms": Span.SPAN_KIND_PRODUCER,
    "mr": Span.SPAN_KIND_CONSUMER,
    "ss": Span.SPAN_KIND_SERVER,
    "sr": Span.SPAN_KIND_SERVER,
}
_NUMBERS: Final = {2: ">h", 3: ">i", 4: ">q", 5: ">d"}
"""The ``struct`` format of each numeric binary annotation type in Zipkin's Thrift encoding."""


def traces_of_json(data: bytes, now: int, *, parses_tags: bool) -> TracesData:
    """Decode Zipkin v1 JSON spans to OTLP traces. With ``parses_tags``, numeric tag values become numbers.

    Raises:
        SpanError: the request is malformed.

    """
    return _traces(loaded(data), now, parses_tags=parses_tags)


def traces_of_thrift(data: bytes, now: int) -> TracesData:
    """Decode Zipkin v1 spans in Thrift's binary protocol to OTLP traces.

    Raises:
        SpanError: the request is malformed.

    """
    try:
        return _traces(map(_plain_span, BinaryReader(data).list()), now, parses_tags=False)
    except (ThriftError, AttributeError, TypeError) as error:
        raise SpanError(f"malformed thrift: {error}") from error


def _traces(spans: Iterable[Mapping[str, Any]], now: int, *, parses_tags: bool) -> TracesData:
    message = TracesData()
    found: dict[tuple[str, ...], Any] = {}
    for given in with_checkpoints(spans):
        span = Span(name=str(given.get("name") or ""))
        span.trace_id = hex_id(given.get("traceId"), 16, "traceId")
        span.span_id = hex_id(given.get("id"), 8, "span id")
        if given.get("parentId") and any(parent := hex_id(given["parentId"], 8, "parentId")):
            span.parent_span_id = parent
        endpoint = _read_annotations(span, _objects(given.get("annotations")))
        fallback = _read_tags(span, _objects(given.get("binaryAnnotations")), parses_tags=parses_tags)
        if not endpoint.get("serviceName"):
            endpoint = {**endpoint, "serviceName": fallback or _UNKNOWN}
        start = microseconds(given.get("timestamp"))
        if start:
            span.start_time_unix_nano = start
            span.end_time_unix_nano = start + microseconds(given.get("duration"))
        if not span.start_time_unix_nano:
            span.start_time_unix_nano = span.end_time_unix_nano = now
            span.attributes.add(key=ABSENT_START).value.bool_value = True
        key = tuple(str(endpoint.get(name) or "") for name in ("serviceName", "ipv4", "ipv6", "port"))
        if key not in found:
            resource = message.resource_spans.add()
            names = ("service.name", "ipv4", "ipv6", "port")
            set_map(
                Map(resource.resource.attributes), {name: text for name, text in zip(names, key, strict=True) if text}
            )
            found[key] = resource.scope_spans.add().spans
        found[key].append(span)
    return message


def _objects(given: Any) -> list[Mapping[str, Any]]:
    return [entry for entry in given if isinstance(entry, Mapping)] if isinstance(given, list) else []


def _read_annotations(span: Any, annotations: Iterable[Mapping[str, Any]]) -> Mapping[str, Any]:
    """Set the span's kind, times and events from its annotations, and return its local endpoint."""
    owner: Mapping[str, Any] = {}
    times = []
    for annotation in annotations:
        text = str(annotation.get("value") or "")
        if not text:
            continue
        time = microseconds(annotation.get("timestamp"))
        times.append(time)
        kind = _KINDS.get(text)
        if kind is None:
            span.events.add(name=text, time_unix_nano=time)
            continue
        endpoint = annotation.get("endpoint")
        if not owner and isinstance(endpoint, Mapping) and endpoint.get("serviceName"):
            owner = endpoint
        span.kind = span.kind or kind
    if times:
        span.start_time_unix_nano, span.end_time_unix_nano = min(times), max(times)
    return owner


def _read_tags(span: Any, annotations: Iterable[Mapping[str, Any]], *, parses_tags: bool) -> str:
    """Set the span's attributes and status from its binary annotations, and return the service name found in them."""
    service = component = ""
    attributes: dict[str, Any] = {}
    for annotation in annotations:
        endpoint = annotation.get("endpoint")
        if isinstance(endpoint, Mapping) and endpoint.get("serviceName"):
            service = str(endpoint["serviceName"])
        key, value = str(annotation.get("key") or ""), annotation.get("value")
        if key == "lc":
            key, component = "component", str(value)
        attributes[key] = parsed(value) if parses_tags and isinstance(value, str) else value
    if str(attributes.get("error", "")).lower() == "true":
        del attributes["error"]
        span.status.code = Status.STATUS_CODE_ERROR
    set_map(Map(span.attributes), {key: value for key, value in attributes.items() if value is not None})
    return service or component


def _plain_span(fields: Fields) -> dict[str, Any]:
    """Convert a decoded Thrift span to the structure of a Zipkin v1 JSON span."""
    return {
        "traceId": f"{fields.get(12, 0) % (1 << 64):016x}{fields.get(1, 0) % (1 << 64):016x}",
        "name": _text(fields.get(3)),
        "id": f"{fields.get(4, 0) % (1 << 64):016x}",
        "parentId": f"{fields[5] % (1 << 64):016x}" if fields.get(5) else "",
        "timestamp": fields.get(10, 0),
        "duration": fields.get(11, 0),
        "annotations": [
            {
                "timestamp": annotation.get(1, 0),
                "value": _text(annotation.get(2)),
                "endpoint": _plain_endpoint(annotation.get(3)),
            }
            for annotation in fields.get(6, ())
        ],
        "binaryAnnotations": list(_plain_tags(fields.get(8, ()))),
    }


def _plain_tags(annotations: Iterable[Fields]) -> Iterator[dict[str, Any]]:
    for annotation in annotations:
        data, kind = annotation.get(2, b""), annotation.get(3, 6)
        value: Any = _text(data)
        if kind == 0:
            value = data == b"\x01"
        elif kind in _NUMBERS and len(data) == struct.calcsize(_NUMBERS[kind]):
            value = struct.unpack(_NUMBERS[kind], data)[0]
        yield {"key": _text(annotation.get(1)), "value": value, "endpoint": _plain_endpoint(annotation.get(4))}


def _plain_endpoint(fields: Fields | None) -> dict[str, Any] | None:
    if fields is None:
        return None
    number, packed = fields.get(1, 0) % (1 << 32), fields.get(4, b"")
    return {
        "serviceName": _text(fields.get(3)),
        "ipv4": str(ipaddress.IPv4Address(number)) if number else "",
        "ipv6": str(ipaddress.IPv6Address(packed)) if len(packed) == 16 else "",
        "port": fields.get(2, 0) % (1 << 16),
    }


def _text(data: bytes | None) -> str:
    return (data or b"").decode(errors="replace")
