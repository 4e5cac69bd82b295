"""The OTLP/JSON encoding: IDs are hex strings, enums are numbers, and unknown fields are ignored."""

import base64
import binascii
import re
from collections.abc import Callable, Iterator
from typing import Any, Final

import orjson
from google.protobuf import json_format
from google.protobuf.message import Message

from sextant.foundation._timeslices import checkpoint
from sextant.telemetry.pdata.decode_limits import json_exceeds_decode_limit
from sextant.telemetry.pdata.payload import MESSAGE_TYPES
from sextant.telemetry.pdata.signal import Signal
from sextant.telemetry.pdata.validation import TOO_MANY_MESSAGES, MalformedError

_IDS: Final = frozenset(
    ("traceId", "spanId", "parentSpanId", "profileId", "trace_id", "span_id", "parent_span_id", "profile_id")
)
_WAY_TO_IDS: Final = frozenset(
    (
        *(f"{level}{signal}" for level in ("resource", "scope") for signal in ("spans", "logs", "metrics", "profiles")),
        *("profiles", "dictionary", "linktable"),
        *("spans", "links", "logrecords", "metrics", "datapoints", "exemplars"),
        *("gauge", "sum", "histogram", "exponentialhistogram"),
    )
)
"""The JSON fields that lead to trace or span IDs at some depth, in lowercase and without underscores."""
_ESCAPE: Final = re.compile(r"\\(?:\\|ud[89ab]\w\w\\ud[c-f]\w\w|(ud[89a-f]\w\w))", re.IGNORECASE)
"""Matches JSON escape sequences. The capture group matches a lone UTF-16 surrogate."""
_ITEMS: Final = frozenset(("spans", "log_records", "data_points"))
_GROUPS: Final = frozenset(
    (
        *(f"{level}_{signal}" for level in ("resource", "scope") for signal in ("spans", "logs", "metrics")),
        *("metrics", "gauge", "sum", "histogram", "exponential_histogram", "summary"),
    )
)
"""The protobuf fields that lead to ``_ITEMS``."""


class _ListWithCheckpoints(list[Any]):
    """Lets protobuf's parser, which has no hook for it, be suspended between the items that it iterates over."""

    def __iter__(self) -> Iterator[Any]:
        for item in super().__iter__():
            checkpoint()
            yield item


def from_json(signal: Signal, data: bytes) -> bytes:
    """Convert an OTLP/JSON request to protobuf bytes.

    Raises:
        MalformedError: it is not valid JSON, or not OTLP for this signal.

    """
    if json_exceeds_decode_limit(data):
        raise MalformedError(TOO_MANY_MESSAGES)
    try:
        document = _document(data)
        if not isinstance(document, dict):
            raise MalformedError("ReadObject: expect { or n")
        _change_ids(document, _hex_to_base64)
        message = _parse(document, MESSAGE_TYPES[signal])
    except (orjson.JSONDecodeError, json_format.ParseError, RecursionError) as error:
        raise MalformedError(f"cannot unmarshal JSON: {error}") from error
    encoded: bytes = message.SerializeToString()
    return encoded


def _parse(document: dict[str, Any], message_type: Any) -> Any:
    try:
        return json_format.ParseDict(document, message_type(), ignore_unknown_fields=True)
    except json_format.ParseError:
        repaired = _repaired(document, message_type().DESCRIPTOR)
        return json_format.ParseDict(repaired, message_type(), ignore_unknown_fields=True)


def _repaired(value: Any, descriptor: Any) -> Any:
    """Rewrite what only the collector's own parser takes: null for a message in a list, and several types in a value.

    The message is empty, and the last type counts.
    """
    if isinstance(value, list):
        return [{} if item is None else _repaired(item, descriptor) for item in value]
    if not isinstance(value, dict):
        return value
    chosen: dict[str, tuple[str, Any]] = {}
    for key, inner in value.items():
        field = descriptor.fields_by_camelcase_name.get(key) or descriptor.fields_by_name.get(key)
        if field is not None and inner is not None:
            slot = field.containing_oneof or field
            chosen[slot.name] = (key, _repaired(inner, field.message_type) if field.message_type else inner)
    return dict(chosen.values())


def _document(data: bytes) -> Any:
    """Parse JSON, replacing invalid characters such as the lone surrogates that JavaScript's truncation leaves."""
    try:
        return orjson.loads(data)
    except orjson.JSONDecodeError:
        text = data.decode("utf-8-sig", "replace")
        return orjson.loads(_ESCAPE.sub(lambda found: "\ufffd" if found[1] else found[0], text))


def to_json(message: Any) -> bytes:
    """Return a message as OTLP's JSON."""
    return orjson.dumps(_group_document(message))


def _group_document(group: Any) -> dict[str, Any]:
    """Convert a message that holds items, one item at a time."""
    document: dict[str, Any] = {}
    for field, value in group.ListFields():
        if field.name in _ITEMS:
            # as text, they take less memory and no time of the garbage collector
            document[field.json_name] = [orjson.Fragment(orjson.dumps(_item_document(item))) for item in value]
        elif isinstance(value, str):
            document[field.json_name] = value
        elif field.name not in _GROUPS or field.message_type is None:
            document |= _item_document(type(group)(**{field.name: value}))
        elif isinstance(value, Message):
            document[field.json_name] = _group_document(value)
        else:
            document[field.json_name] = [_group_document(inner) for inner in value]
    return document


def _item_document(message: Any) -> dict[str, Any]:
    checkpoint()
    document: dict[str, Any] = json_format.MessageToDict(message, use_integers_for_enums=True)
    _change_ids(document, _base64_to_hex)
    return document


def _change_ids(value: Any, change: Callable[[str], str]) -> None:
    """Change the IDs of a document in place, and give the lists on the way to them checkpoints."""
    if isinstance(value, list):
        for item in value:
            checkpoint()
            _change_ids(item, change)
    elif isinstance(value, dict):
        for key, inner in value.items():
            if key in _IDS and isinstance(inner, str):
                value[key] = change(inner)
            elif isinstance(inner, dict | list) and key.replace("_", "").lower() in _WAY_TO_IDS:
                _change_ids(inner, change)
                if isinstance(inner, list):
                    value[key] = _ListWithCheckpoints(inner)


def _hex_to_base64(text: str) -> str:
    try:
        return base64.b64encode(bytes.fromhex(text)).decode()
    except ValueError:
        raise MalformedError(f"parse id: invalid hexadecimal digits {text!r}") from None


def _base64_to_hex(text: str) -> str:
    try:
        return base64.b64decode(text).hex()
    except binascii.Error:
        return text
