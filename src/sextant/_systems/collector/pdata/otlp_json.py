"""The OTLP/JSON encoding: IDs are hex strings, enums are numbers, and unknown fields are ignored."""

import base64
import math
import re
from collections.abc import Callable
from functools import cache
from typing import Any, Final

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.wire.otlp_compat.schemas import with_former_fields
from sextant._shared.wire.otlp_json.tables import ID_FIELDS
from sextant._shared.wire.otlp_json.transcoder import transcode
from sextant._shared.wire.otlp_json.writer import json_text
from sextant._systems.collector.pdata.decode_limits import json_exceeds_decode_limit
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._systems.collector.pdata.signal import Signal
from sextant._systems.collector.pdata.validation import TOO_MANY_MESSAGES, MalformedError

_ESCAPE: Final = re.compile(r"\\(?:\\|ud[89ab]\w\w\\ud[c-f]\w\w|(ud[89a-f]\w\w))", re.IGNORECASE)
"""Matches JSON escape sequences. The capture group matches a lone UTF-16 surrogate."""
_ITEMS: Final = frozenset(("spans", "log_records", "data_points", "samples"))


def from_json(signal: Signal, data: bytes, dropped: set[str] | None = None) -> bytes:
    """Convert an OTLP/JSON request to protobuf bytes, in which ``validation.received`` converts former fields.

    A sentence is added to ``dropped`` for each kind of value that could not be kept.

    Raises:
        MalformedError: it is not valid JSON, or not OTLP for this signal.

    """
    if json_exceeds_decode_limit(data):
        raise MalformedError(TOO_MANY_MESSAGES)
    try:
        checkpoint()
        document = _document(data)
        checkpoint()
        if document is None:
            return b""
        if not isinstance(document, dict):
            raise MalformedError("ReadObject: expect { or n")
        return transcode(with_former_fields(MESSAGE_TYPES[signal].DESCRIPTOR), document, dropped)
    except ValueError as error:
        raise MalformedError(f"cannot unmarshal JSON: {error}") from error


def _document(data: bytes) -> Any:
    """Parse JSON, replacing invalid characters such as the lone surrogates that JavaScript's truncation leaves."""
    try:
        return orjson.loads(data)
    except orjson.JSONDecodeError:
        text = data.decode("utf-8-sig", "replace")
        return orjson.loads(_ESCAPE.sub(lambda found: "\ufffd" if found[1] else found[0], text))


def to_json(message: Any) -> bytes:
    """Return a message as OTLP's JSON."""
    return json_text(message) if prefers_encoded() else orjson.dumps(_message_document(message))


def _message_document(message: Any) -> dict[str, Any]:
    document: dict[str, Any] = {}
    for field, value in message.ListFields():
        name, convert = _writer(field)
        document[name] = value if convert is None else convert(value)
    return document


@cache
def _writer(field: Any) -> tuple[str, Callable[[Any], Any] | None]:
    """Return a field's name in JSON, and the function that converts its value, if it needs one."""
    convert = _converter(field)
    if field.default_value != []:  # it is not repeated
        return field.json_name, convert
    if convert is None:
        return field.json_name, list
    return field.json_name, lambda values: [convert(value) for value in values]


def _converter(field: Any) -> Callable[[Any], Any] | None:
    """Return protobuf's JSON mapping for the types that OTLP has."""
    if field.message_type is not None:
        return _item_text if field.name in _ITEMS else _message_document
    if field.type == field.TYPE_BYTES:
        return bytes.hex if field.name in ID_FIELDS else lambda data: base64.b64encode(data).decode()
    if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64):
        return str
    return _double if field.type == field.TYPE_DOUBLE else None


def _item_text(item: Any) -> orjson.Fragment:
    """Return an item as text, which takes less memory than its document and no time of the garbage collector."""
    checkpoint()
    return orjson.Fragment(orjson.dumps(_message_document(item)))


def _double(value: float) -> float | str:
    if math.isfinite(value):
        return value
    if math.isnan(value):
        return "NaN"
    return "Infinity" if value > 0 else "-Infinity"
