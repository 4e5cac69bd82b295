"""Protobuf encoding of the OpenAPI v2 document, which older clients require.

The messages are those of gnostic's openapiv2/OpenAPIv2.proto. Extensions are YAML text, written here as JSON.
"""

import struct
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import orjson

from sextant.wire.proto.codec import encode_varint

_Field = tuple[int, Callable[[Any], bytes]]


def encode_v2(document: Mapping[str, Any]) -> bytes:
    """The document as an ``openapi.v2.Document`` message."""
    return _DOCUMENT(document)


def _tag(number: int, wire_type: int) -> bytes:
    return encode_varint(number << 3 | wire_type)


def _delimited(number: int, payload: bytes) -> bytes:
    return _tag(number, 2) + encode_varint(len(payload)) + payload


def _string(number: int) -> _Field:
    return number, lambda value: _delimited(number, str(value).encode())


def _strings(number: int) -> _Field:
    return number, lambda values: b"".join(_delimited(number, str(value).encode()) for value in values)


def _bool(number: int) -> _Field:
    return number, lambda value: _tag(number, 0) + b"\x01" if value else b""


def _int(number: int) -> _Field:
    return number, lambda value: _tag(number, 0) + encode_varint(int(value))


def _double(number: int) -> _Field:
    return number, lambda value: _tag(number, 1) + struct.pack("<d", value)


def _any_bytes(value: Any) -> bytes:
    return _delimited(2, orjson.dumps(value) + b"\n")


def _any(number: int) -> _Field:
    return number, lambda value: _delimited(number, _any_bytes(value))


def _anys(number: int) -> _Field:
    return number, lambda values: b"".join(_delimited(number, _any_bytes(value)) for value in values)


def _message(number: int, encode: Callable[[Any], bytes]) -> _Field:
    return number, lambda value: _delimited(number, encode(value))


def _messages(number: int, encode: Callable[[Any], bytes]) -> _Field:
    return number, lambda values: b"".join(_delimited(number, encode(value)) for value in values)


def _named(number: int, encode: Callable[[Any], bytes]) -> Callable[[Mapping[str, Any]], bytes]:
    """Return an encoder that writes a map as repeated (name, value) messages in the protobuf field ``number``."""

    def encode_map(values: Mapping[str, Any]) -> bytes:
        return b"".join(
            _delimited(number, _delimited(1, name.encode()) + _delimited(2, encode(value)))
            for name, value in values.items()
        )

    return encode_map


class _Message:
    """Encodes a JSON object as a protobuf message, using a table of its fields.

    Keys that start with ``x-`` go into the vendor extension field.
    """

    def __init__(self, extension: int, fields: Mapping[str, _Field]) -> None:
        self._extension = extension
        self._fields = dict(fields)

    def __call__(self, value: Mapping[str, Any]) -> bytes:
        parts: list[tuple[int, bytes]] = []
        for key, item in value.items():
            field = self._fields.get(key)
            if field is not None:
                parts.append((field[0], field[1](item)))
            elif key.startswith("x-") and self._extension:
                named = _delimited(1, key.encode()) + _delimited(2, _any_bytes(item))
                parts.append((self._extension, _delimited(self._extension, named)))
        return b"".join(part for _, part in sorted(parts, key=lambda part: part[0]))


def _schema(value: Mapping[str, Any]) -> bytes:
    return _SCHEMA(value)


def _listed(value: Any) -> Iterable[Any]:
    return value if isinstance(value, list) else [value]


def _type(value: Any) -> bytes:
    return b"".join(_delimited(1, str(name).encode()) for name in _listed(value))


def _items(value: Any) -> bytes:
    return b"".join(_delimited(1, _schema(item)) for item in _listed(value))


def _additional(value: Any) -> bytes:
    if isinstance(value, bool):
        return _tag(2, 0) + (b"\x01" if value else b"\x00")
    return _delimited(1, _schema(value))


_SCHEMA = _Message(
    31,
    {
        "$ref": _string(1),
        "format": _string(2),
        "title": _string(3),
        "description": _string(4),
        "default": _any(5),
        "multipleOf": _double(6),
        "maximum": _double(7),
        "exclusiveMaximum": _bool(8),
        "minimum": _double(9),
        "exclusiveMinimum": _bool(10),
        "maxLength": _int(11),
        "minLength": _int(12),
        "pattern": _string(13),
        "maxItems": _int(14),
        "minItems": _int(15),
        "uniqueItems": _bool(16),
        "maxProperties": _int(17),
        "minProperties": _int(18),
        "required": _strings(19),
        "enum": _anys(20),
        "additionalProperties": _message(21, _additional),
        "type": _message(22, _type),
        "items": _message(23, _items),
        "properties": _message(25, _named(1, _schema)),
        "example": _any(30),
    },
)
_BODY = _Message(
    6,
    {
        "description": _string(1),
        "name": _string(2),
        "in": _string(3),
        "required": _bool(4),
        "schema": _message(5, _schema),
    },
)
_QUERY = _Message(
    23,
    {
        "required": _bool(1),
        "in": _string(2),
        "description": _string(3),
        "name": _string(4),
        "type": _string(6),
        "uniqueItems": _bool(20),
    },
)
_PATH = _Message(
    22,
    {
        "required": _bool(1),
        "in": _string(2),
        "description": _string(3),
        "name": _string(4),
        "type": _string(5),
        "uniqueItems": _bool(19),
    },
)


def _parameter(value: Mapping[str, Any]) -> bytes:
    """Encode an OpenAPI parameter as a ParametersItem message, which nests one message per ``oneof`` level."""
    if value["in"] == "body":
        parameter = _delimited(1, _BODY(value))
    elif value["in"] == "query":
        parameter = _delimited(2, _delimited(3, _QUERY(value)))
    else:
        parameter = _delimited(2, _delimited(4, _PATH(value)))
    return _delimited(1, parameter)


_RESPONSE = _Message(5, {"description": _string(1), "schema": _message(2, lambda value: _delimited(1, _schema(value)))})
_OPERATION = _Message(
    13,
    {
        "tags": _strings(1),
        "description": _string(3),
        "operationId": _string(5),
        "produces": _strings(6),
        "consumes": _strings(7),
        "parameters": _messages(8, _parameter),
        "responses": _message(9, _named(1, lambda value: _delimited(1, _RESPONSE(value)))),
        "schemes": _strings(10),
    },
)
_PATH_ITEM = _Message(
    10,
    {
        "get": _message(2, _OPERATION),
        "put": _message(3, _OPERATION),
        "post": _message(4, _OPERATION),
        "delete": _message(5, _OPERATION),
        "patch": _message(8, _OPERATION),
        "parameters": _messages(9, _parameter),
    },
)
_API_KEY = _Message(5, {"type": _string(1), "name": _string(2), "in": _string(3), "description": _string(4)})
_STRING_ARRAY: Callable[[Any], bytes] = lambda values: b"".join(_delimited(1, value.encode()) for value in values)  # noqa: E731
_DOCUMENT = _Message(
    16,
    {
        "swagger": _string(1),
        "info": _message(2, _Message(7, {"title": _string(1), "version": _string(2)})),
        "paths": _message(8, _named(2, _PATH_ITEM)),
        "definitions": _message(9, _named(1, _schema)),
        "security": _messages(12, _named(1, _STRING_ARRAY)),
        "securityDefinitions": _message(13, _named(1, lambda value: _delimited(2, _API_KEY(value)))),
    },
)
