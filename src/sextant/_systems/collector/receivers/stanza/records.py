"""Converts stanza entries to OTLP log records, writing the encoded form directly."""

from collections.abc import Iterable
from typing import Any, Final

from librt.strings import BytesWriter
from mypy_extensions import i64
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from sextant._shared.foundation.concurrency.timeslices import CHEAP_ITEMS, with_checkpoints
from sextant._systems.collector.expr.runtime import to_string
from sextant._systems.collector.pdata.wire_writer import (
    field_size,
    write_any_value,
    write_attributes,
    write_bytes,
    write_fixed32,
    write_fixed64,
    write_header,
    write_int,
    write_key_value,
    write_string,
)
from sextant._systems.collector.receivers.sanitize import sanitize_value
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.operators.severity import TEXTS

# The tags of LogRecord's fields
_TIME: Final = 0x09
_SEVERITY_NUMBER: Final = 0x10
_SEVERITY_TEXT: Final = 0x1A
_BODY: Final = 0x2A
_ATTRIBUTES: Final = 0x32
_FLAGS: Final = 0x45
_TRACE_ID: Final = 0x4A
_SPAN_ID: Final = 0x52
_OBSERVED_TIME: Final = 0x59
# The tags in the messages around it
_RESOURCE_LOGS: Final = 0x0A
_RESOURCE: Final = 0x0A
_RESOURCE_ATTRIBUTES: Final = 0x0A
_SCOPE_LOGS: Final = 0x12
_SCOPE: Final = 0x0A
_SCOPE_NAME: Final = 0x0A
_LOG_RECORDS: Final = 0x12


def log_records(entries: Iterable[Entry], scope: str = "") -> LogsData:
    """Convert entries to an OTLP logs message, grouped by resource and scope. ``scope`` names those that have none."""
    return LogsData.FromString(encode_logs(list(entries), scope))


def encode_logs(entries: list[Entry], scope: str = "") -> bytes:
    """Return the message of ``log_records``, encoded. Values that OTLP cannot hold are written as strings."""
    request = _Request(scope)
    for entry in with_checkpoints(entries, CHEAP_ITEMS):
        try:
            request.add(entry)
        except ValueError, TypeError:
            request.add(sanitized(entry))
    return request.encoded()


class _ResourceLogs:
    """An encoded resource, and the content of its ``ScopeLogs`` messages by scope name."""

    def __init__(self, resource: bytes) -> None:
        self.resource = resource
        self.scopes: dict[str, BytesWriter] = {}


class _Request:
    def __init__(self, default_scope: str) -> None:
        self._default_scope = default_scope
        self._resources: dict[bytes, _ResourceLogs] = {}
        self._record = BytesWriter()
        # Neighbours mostly share their resource and scope, and so the place of their records.
        self._last: Entry | None = None
        self._last_records = BytesWriter()

    def add(self, entry: Entry) -> None:
        """Add an entry, or raise ``ValueError`` and add nothing."""
        self._record.truncate(0)
        _write_record(self._record, entry)
        last = self._last
        if last is None or last.scope != entry.scope or last.resource != entry.resource:
            self._last_records = self._records_of(entry)
            # Python takes 1, 1.0 and True for equal
            self._last = entry if all(isinstance(value, str) for value in entry.resource.values()) else None
        write_bytes(self._last_records, _LOG_RECORDS, self._record.getvalue())

    def _records_of(self, entry: Entry) -> BytesWriter:
        name = (entry.scope or self._default_scope).encode()
        attributes = _encoded_attributes(entry.resource)
        identity = b"".join(sorted(attributes))
        group = self._resources.get(identity)
        if group is None:
            group = self._resources[identity] = _ResourceLogs(b"".join(attributes))
        records = group.scopes.get(entry.scope)
        if records is None:
            records = group.scopes[entry.scope] = BytesWriter()
            write_header(records, _SCOPE, field_size(len(name)) if name else 0)
            if name:
                write_bytes(records, _SCOPE_NAME, name)
        return records

    def encoded(self) -> bytes:
        out = BytesWriter()
        for group in self._resources.values():
            size = field_size(len(group.resource))
            for records in group.scopes.values():
                size += field_size(len(records))
            write_header(out, _RESOURCE_LOGS, size)
            write_bytes(out, _RESOURCE, group.resource)
            for records in group.scopes.values():
                write_bytes(out, _SCOPE_LOGS, records.getvalue())
        return out.getvalue()


def _encoded_attributes(resource: dict[Any, Any]) -> list[bytes]:
    encoded: list[bytes] = []
    out = BytesWriter()
    for key, value in resource.items():
        out.truncate(0)
        write_key_value(out, _RESOURCE_ATTRIBUTES, str(key), value)
        encoded.append(out.getvalue())
    return encoded


def _write_record(out: BytesWriter, entry: Entry) -> None:
    _write_time(out, _TIME, entry.time)
    if entry.severity:
        write_int(out, _SEVERITY_NUMBER, entry.severity)
    if entry.severity_text:
        write_string(out, _SEVERITY_TEXT, entry.severity_text)
    elif entry.severity and entry.severity in TEXTS:
        write_string(out, _SEVERITY_TEXT, TEXTS[entry.severity])
    if entry.body is not None:
        write_any_value(out, _BODY, entry.body)
    write_attributes(out, _ATTRIBUTES, entry.attributes)
    if entry.flags:
        write_fixed32(out, _FLAGS, entry.flags)
    if entry.trace_id:
        write_bytes(out, _TRACE_ID, entry.trace_id)
    if entry.span_id:
        write_bytes(out, _SPAN_ID, entry.span_id)
    _write_time(out, _OBSERVED_TIME, entry.observed)


def _write_time(out: BytesWriter, tag: i64, time: int) -> None:
    """Write a time, unless it is unset or beyond OTLP's range."""
    if 0 < time < 1 << 61:  # compiled, this comparison needs no big integers
        write_fixed64(out, tag, time)
    elif 0 < time < 1 << 64:
        write_fixed64(out, tag, time - (time >> 63 << 64))


def sanitized(entry: Entry) -> Entry:
    """Return a copy of an entry with only such values as OTLP can hold."""
    return Entry(
        _plain(sanitize_value(entry.body)),
        _plain(sanitize_value(entry.attributes)),
        _plain(sanitize_value(entry.resource)),
        entry.time,
        entry.observed,
        entry.severity,
        sanitize_value(entry.severity_text),
        entry.trace_id,
        entry.span_id,
        entry.flags,
        sanitize_value(entry.scope),
    )


def _plain(value: Any) -> Any:
    """Replace values of types that OTLP lacks, such as an expression's times, by strings."""
    if isinstance(value, dict):
        return {key: _plain(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_plain(item) for item in value]
    if value is None or isinstance(value, (str, int, float, bytes)):
        return value
    return sanitize_value(to_string(value))
