"""Recognizes a log line's level and trace context in JSON, logfmt and the usual text formats."""

import re
from typing import Any, Final

import orjson

from sextant._shared.foundation.formats.loglines.levels import severity_of_fields, severity_of_line
from sextant._systems.collector.receivers.stanza.entry import Entry

_TRACE_KEYS: Final = ("trace_id", "traceId", "traceID", "trace.id", "TraceId", "otelTraceID", "traceid", "@tr")
_SPAN_KEYS: Final = ("span_id", "spanId", "spanID", "span.id", "SpanId", "otelSpanID", "spanid", "@sp")

_TRACE: Final = re.compile(r"race(?:[_.-]?(?:id|Id|ID)|parent)[\"']?[=:] ?[\"']?(?:00-)?([0-9a-fA-F]{32})\b")
_SPAN: Final = re.compile(r"(?:pan[_.-]?(?:id|Id|ID)[\"']?[=:] ?[\"']?|[0-9a-f]{32}-)([0-9a-fA-F]{16})\b")
_SPRING_COLUMNS: Final = 240
_SPRING: Final = re.compile(r"\[(?:[\w.-]{0,64},)?([0-9a-f]{32})[-,]([0-9a-f]{16})[\],]")


def recognize(entry: Entry, line: str) -> None:
    """Set the severity, trace ID and span ID that ``line`` states. A level is never guessed from a message's words."""
    if line.startswith("{") and _recognize_json(entry, line):
        return
    entry.severity = severity_of_line(line) or entry.severity
    if "race" in line and (match := _TRACE.search(line)):
        span = _SPAN.search(line)
        _set_context(entry, match[1], span[1] if span else "")
    elif "]" in line and (match := _SPRING.search(line, 0, _SPRING_COLUMNS)):
        _set_context(entry, match[1], match[2])


def _recognize_json(entry: Entry, line: str) -> bool:
    try:
        fields: dict[str, Any] = orjson.loads(line)
    except orjson.JSONDecodeError:
        return False
    entry.severity = severity_of_fields(fields) or entry.severity
    trace_id = _first(fields, _TRACE_KEYS)
    if isinstance(trace_id, str):
        _set_context(entry, trace_id, str(_first(fields, _SPAN_KEYS) or ""))
    elif "race" in line and (match := _TRACE.search(line)):
        _set_context(entry, match[1], "")
    return True


def _first(fields: dict[str, Any], keys: tuple[str, ...]) -> Any:
    for key in keys:
        if key in fields:
            return fields[key]
    return None


def _set_context(entry: Entry, trace_id: str, span_id: str) -> None:
    entry.trace_id = _identifier(trace_id, 16)
    entry.span_id = _identifier(span_id, 8) if entry.trace_id else b""


def _identifier(text: str, size: int) -> bytes:
    """Decode an ID. Loggers write zeros where there is no span."""
    try:
        decoded = bytes.fromhex(text)
    except ValueError:
        return b""
    return decoded if len(decoded) == size and decoded.strip(b"\0") else b""
