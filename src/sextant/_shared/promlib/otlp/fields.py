"""Fields of encoded messages, by protobuf's rules: the last scalar counts, and the parts of a message are merged."""

import base64
from collections.abc import Callable, Iterator
from typing import Final

from google.protobuf.message import DecodeError
from librt.strings import read_f64_le
from mypy_extensions import i64

from sextant._shared.promlib.otlp.value_text import as_string
from sextant._shared.wire.protobuf.reader import find_message, next_field, read_int64, read_text

_KEY: Final = 0x0A
_VALUE: Final = 0x12
_ITEMS: Final = 0x0A

# the tags of AnyValue
_STRING: Final = 0x0A
_BOOL: Final = 0x10
_INT: Final = 0x18
_DOUBLE: Final = 0x21
_ARRAY: Final = 0x2A
_MAP: Final = 0x32
_BYTES: Final = 0x3A
_STRING_INDEX: Final = 0x40

_MAX_DEPTH: Final = 50
"""Protobuf's decoders stop at 100 nested messages, and a list takes two."""


def repeated(data: bytes, wanted: i64) -> Iterator[bytes]:
    """Yield the content of each field with the tag ``wanted``."""
    at: i64 = 0
    end: i64 = len(data)
    while at < end:
        tag, start, at = next_field(data, at, end)
        if tag == wanted:
            yield data[start:at]


def message(data: bytes, wanted: i64, at: i64 = 0) -> bytes:
    """Return a singular message field from the position ``at`` on. A missing one is empty."""
    found, start, end = find_message(data, wanted, at, len(data))
    return found[start:end]


def text(data: bytes, wanted: i64) -> str:
    """Return a singular string field."""
    found = ""
    for content in repeated(data, wanted):
        found = read_text(content, 0, len(content))
    return found


def attributes(data: bytes, wanted: i64, merged: Callable[[str, str], str] | None = None) -> dict[str, str]:
    """Return the ``KeyValue`` fields with the tag ``wanted``, with their values as text.

    ``merged`` combines the values of a repeated key. Without it, the last one counts.
    """
    found: dict[str, str] = {}
    at: i64 = 0
    end: i64 = len(data)
    while at < end:
        tag, start, at = next_field(data, at, end)
        if tag != wanted:
            continue
        key, value = _key_value(data, start, at, 0)
        shown = str(value) if isinstance(value, str) or type(value) is int else as_string(value)
        found[key] = merged(found[key], shown) if merged is not None and key in found else shown
    return found


def _key_value(data: bytes, at: i64, end: i64, depth: i64) -> tuple[str, object]:
    value, value_start, value_end = find_message(data, _VALUE, at, end)
    key = ""
    while at < end:
        tag, start, at = next_field(data, at, end)
        if tag == _KEY:
            key = read_text(data, start, at)
    return key, _any_value(value, value_start, value_end, depth)


def _any_value(data: bytes, at: i64, end: i64, depth: i64) -> object:
    """Decode an ``AnyValue``. Bytes become their base64 text."""
    if depth > _MAX_DEPTH:
        raise DecodeError("Error parsing message: an attribute is nested too deeply")
    value: object = None
    while at < end:
        tag, start, at = next_field(data, at, end)
        if tag == _STRING:
            value = read_text(data, start, at)
        elif tag == _INT:
            value = read_int64(data, start, at)
        elif tag == _BOOL:
            value = read_int64(data, start, at) != 0
        elif tag == _DOUBLE:
            value = read_f64_le(data, start)
        elif tag == _BYTES:
            value = base64.b64encode(data[start:at]).decode()
        elif tag == _STRING_INDEX:  # it has a meaning only in profiles
            value = None
        elif tag == _ARRAY:
            items: list[object] = value if isinstance(value, list) else []
            items.extend([_any_value(item, 0, len(item), depth + 1) for item in repeated(data[start:at], _ITEMS)])
            value = items
        elif tag == _MAP:
            members: dict[str, object] = value if isinstance(value, dict) else {}
            members.update([_key_value(item, 0, len(item), depth + 1) for item in repeated(data[start:at], _ITEMS)])
            value = members
    return value
