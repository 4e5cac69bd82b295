"""Converts protobuf messages to and from JSON, using the proto3 JSON mapping as grpc-gateway does.

Output has proto field names, 64-bit integers as strings, bytes as base64 and enums by name, and omits zero values.
Input may have proto or camelCase names, integers as numbers or strings, and enums by name or number; unknown fields are
ignored.
"""

import base64
import binascii
import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.proto.codec import MAX_DEPTH, Field, Fields, Kind, Message, ProtoError
from sextant._shared.wire.tolerance import without_line_ends

_URL_SAFE = str.maketrans("-_", "+/")
_NUMBER = re.compile(r"-?[0-9]{1,40}(\.[0-9]{1,40})?([eE][+-]?[0-9]{1,3})?")
_LIMITS = {
    Kind.INT64: (-(2**63), 2**63),
    Kind.UINT64: (0, 2**64),
    Kind.INT32: (-(2**31), 2**31),
    Kind.UINT32: (0, 2**32),
}
_KINDS = {dict: "object", list: "array", str: "string", bool: "bool", int: "number", float: "number"}


def from_json(message: Message, document: object, depth: int = 0) -> Fields:
    """Convert a parsed JSON ``document`` to the fields of the protobuf type ``message``.

    ``depth`` is the current nesting level, which is limited; callers leave it out.

    Raises:
        ProtoError: the document is not an object, or a field has the wrong type.

    """
    if not isinstance(document, Mapping):
        raise ProtoError(f"json: cannot unmarshal {_kind(document)} into a message")
    if depth > MAX_DEPTH:
        raise ProtoError("json: nested too deeply")
    out: Fields = {}
    for field in message.fields:
        value = document.get(field.name)
        if value is None:
            value = document.get(camel(field.name))
        if value is None:
            continue
        if not field.is_repeated:
            out[field.name] = _read(field, value, depth)
        elif isinstance(value, list):
            out[field.name] = [_read(field, item, depth) for item in value]
        else:
            raise ProtoError(f"json: cannot unmarshal {_kind(value)} into field {field.name} of a repeated type")
    return out


def to_json(message: Message, fields: Mapping[str, Any]) -> JSONObject:
    out: JSONObject = {}
    for field in message.fields:
        value = fields.get(field.name)
        if value is None or (not value and not field.in_oneof and field.kind is not Kind.MESSAGE):
            continue
        if field.is_repeated:
            if value:
                out[field.name] = [_written(field, item) for item in value]
        else:
            out[field.name] = _written(field, value)
    return out


def camel(name: str) -> str:
    head, *rest = name.split("_")
    return head + "".join(part.capitalize() for part in rest)


def _read(field: Field, value: object, depth: int) -> Any:
    if field.message is not None:
        return from_json(field.message, value, depth + 1)
    if field.enum is not None:
        return _member(field, value)
    if field.kind in _LIMITS:
        return _integer(field, value)
    expected = bool if field.kind is Kind.BOOL else str
    if not isinstance(value, expected):
        raise ProtoError(f"json: cannot unmarshal {_kind(value)} into field {field.name} of type {field.type}")
    if field.kind is not Kind.BYTES:
        return value
    try:
        return _from_base64(str(value))
    except (binascii.Error, ValueError) as exc:
        raise ProtoError(f"illegal base64 data in field {field.name}") from exc


def _from_base64(text: str) -> bytes:
    """Decode standard or URL-safe base64, with or without padding and line ends."""
    text = without_line_ends(text)
    if "-" in text or "_" in text:
        text = text.translate(_URL_SAFE)
    if len(text) % 4:
        text += "=" * (-len(text) % 4)
    return base64.b64decode(text, validate=True)


def _integer(field: Field, value: object) -> int:
    low, high = _LIMITS[field.kind]
    number = _whole(value)
    if type(number) is not int or not low <= number < high:
        raise ProtoError(f"json: cannot unmarshal {value!r} into field {field.name} of type {field.type}")
    return number


def _whole(value: object) -> object:
    """Return the integer that a string or float stands for exactly, as ``"1e3"`` or ``60.0`` do; else ``value``."""
    if isinstance(value, float):
        return int(value) if value.is_integer() and abs(value) < 2**53 else value
    if not isinstance(value, str):
        return value
    try:
        return int(value)
    except ValueError:
        if not _NUMBER.fullmatch(value):
            return value
    exact = Decimal(value)
    return int(exact) if exact == int(exact) else value


def _member(field: Field, value: object) -> int:
    assert field.enum is not None
    if isinstance(value, str) and value in field.enum:
        return field.enum[value]
    if type(value) is int and value in field.enum.values():
        return value
    raise ProtoError(f"unknown value {value!r} for enum {field.type} (valid values: {list(field.enum)})")


def _written(field: Field, value: Any) -> Any:
    if field.message is not None:
        return to_json(field.message, value)
    if field.kind is Kind.BYTES:
        return base64.b64encode(value).decode("ascii")
    if field.kind in (Kind.INT64, Kind.UINT64):
        return str(int(value))
    if field.enum is not None:
        return next((name for name, number in field.enum.items() if number == value), int(value))
    return value


def _kind(value: object) -> str:
    return _KINDS.get(type(value), "null")
