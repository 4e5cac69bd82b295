"""Converts spans and log records to rows of the explorer's SQLite tables."""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any, Final

import orjson
from opentelemetry.proto.trace.v1.trace_pb2 import Status

from sextant._systems.collector.pdata.items import read_value

type Row = tuple[int | str, ...]
type Mapper = Callable[[Callable[[Any], Any], Iterable[Any]], Iterator[Any]]
"""``map``, or a function like it that skips faulty items."""

MAX_INTEGER: Final = 2**63 - 1
_MAX_ENTRIES: Final = 128
_MAX_TEXT: Final = 16384
_MAX_NAME: Final = 512
_KINDS: Final = dict(enumerate(("unspecified", "internal", "server", "client", "producer", "consumer")))
_TYPES: Final = {"bool_value": "bool", "int_value": "int64", "double_value": "float64"}
_SEVERITIES: Final = {"TRACE": 1, "DEBUG": 5, "INFO": 9, "WARN": 13, "WARNING": 13, "ERROR": 17, "FATAL": 21}


def span_rows(message: Any, received: int, each: Mapper = map) -> Iterator[Row]:
    """Yield a row of the table ``spans`` for each span. ``received`` is the arrival time, used for retention."""
    return chain.from_iterable(each(partial(_span_rows, received, each), message.resource_spans))


def _span_rows(received: int, each: Mapper, group: Any) -> Iterator[Row]:
    resource = _attributes(group.resource)
    service, encoded, resource_types = _service(resource), _json(resource), _types(group.resource)

    def row(scope: str, span: Any) -> Row:
        start, end = min(span.start_time_unix_nano, MAX_INTEGER), min(span.end_time_unix_nano, MAX_INTEGER)
        return (
            received,
            span.trace_id.hex(),
            span.span_id.hex(),
            span.parent_span_id.hex(),
            service,
            span.name[:_MAX_NAME],
            start,
            max(end - start, 0),
            span.status.code == Status.STATUS_CODE_ERROR,
            _json(_attributes(span)),
            encoded,
            _details(span, scope, resource_types),
        )

    return chain.from_iterable(each(partial(row, one.scope.name), one.spans) for one in group.scope_spans)


def log_rows(message: Any, received: int, each: Mapper = map) -> Iterator[Row]:
    """Yield a row of the table ``logs`` for each log record. ``received`` is the arrival time, used for retention."""
    return chain.from_iterable(each(partial(_log_rows, received, each), message.resource_logs))


def _log_rows(received: int, each: Mapper, group: Any) -> Iterator[Row]:
    resource = _attributes(group.resource)
    service, encoded = _service(resource), _json(resource)

    def row(record: Any) -> Row:
        return (
            received,
            record.trace_id.hex(),
            record.span_id.hex(),
            service,
            min(record.time_unix_nano or record.observed_time_unix_nano or received, MAX_INTEGER),
            record.severity_number or _SEVERITIES.get(record.severity_text.upper(), 0),
            _text(record.body),
            _json(_attributes(record)),
            encoded,
        )

    return chain.from_iterable(each(row, scope.log_records) for scope in group.scope_logs)


def resource_of(group: Any) -> tuple[str, dict[str, str]]:
    """Return the service name and the resource attributes of a ``ResourceLogs``, as they are stored."""
    resource = _attributes(group.resource)
    return _service(resource), resource


def body_text(record: Any) -> str:
    return _text(record.body)


def _details(span: Any, scope: str, resource_types: dict[str, str]) -> str:
    events = [
        {
            "name": event.name[:_MAX_NAME],
            "offset": float(event.time_unix_nano - span.start_time_unix_nano),
            "attributes": _attributes(event),
            "types": _types(event),
        }
        for event in span.events[:_MAX_ENTRIES]
    ]
    return _json(
        {
            "kind": _KINDS.get(span.kind, "unspecified"),
            "scope": scope[:_MAX_NAME],
            "message": span.status.message[:_MAX_TEXT],
            "events": events,
            "links": [link.trace_id.hex() for link in span.links[:_MAX_ENTRIES]],
            "types": _types(span),
            "resource_types": resource_types,
        }
    )


def _service(resource: dict[str, str]) -> str:
    return (resource.get("service.name") or resource.get("k8s.container.name") or "unknown_service")[:_MAX_NAME]


def _attributes(owner: Any) -> dict[str, str]:
    return {pair.key[:_MAX_NAME]: _text(pair.value) for pair in owner.attributes[:_MAX_ENTRIES]}


def _types(owner: Any) -> dict[str, str]:
    """Return the types of the attributes that are numbers or booleans, which ``_attributes`` turns into text."""
    kinds = {pair.key[:_MAX_NAME]: pair.value.WhichOneof("value") for pair in owner.attributes[:_MAX_ENTRIES]}
    return {key: _TYPES[kind] for key, kind in kinds.items() if kind in _TYPES}


def _text(any_value: Any) -> str:
    """Convert an ``AnyValue`` to the text that is displayed and searched, truncating long values."""
    value = read_value(any_value)
    if value is None:
        return ""
    text = value if isinstance(value, str) else _json(value)
    return text if len(text) <= _MAX_TEXT else f"{text[:_MAX_TEXT]}…"


def _json(value: object) -> str:
    return orjson.dumps(value, default=bytes.hex).decode()
