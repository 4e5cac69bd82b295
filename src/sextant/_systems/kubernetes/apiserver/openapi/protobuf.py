"""Protobuf encoding of the OpenAPI v2 document, which older clients require.

The messages are those of gnostic's openapiv2/OpenAPIv2.proto, with their JSON keys as field names. A message whose
only field is ``_`` wraps a value, and one with ``entries`` is a map. Extensions are YAML text, written here as JSON.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import orjson

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.wire.proto.codec import Field, Fields, Kind, Message, Schema, encode_varint

_SCHEMA = Schema("""
Document: 1 swagger string, 2 info Info, 8 paths Paths, 9 definitions Schemas, 12 security *Requirement, \
    13 securityDefinitions Schemes, 16 x- *NamedAny
Info: 1 title string, 2 version string, 7 x- *NamedAny
Paths: 2 entries *NamedPath
NamedPath: 1 name string, 2 value Path
Path: 2 get Operation, 3 put Operation, 4 post Operation, 5 delete Operation, 8 patch Operation, \
    9 parameters *ParametersItem, 10 x- *NamedAny
Operation: 1 tags *string, 3 description string, 5 operationId string, 6 produces *string, 7 consumes *string, \
    8 parameters *ParametersItem, 9 responses Responses, 10 schemes *string, 13 x- *NamedAny
ParametersItem: 1 _ Parameter
Parameter: 1 body BodyParameter, 2 other NonBodyParameter
NonBodyParameter: 3 query QueryParameter, 4 path PathParameter
BodyParameter: 1 description string, 2 name string, 3 in string, 4 required bool, 5 schema Schema, 6 x- *NamedAny
QueryParameter: 1 required bool, 2 in string, 3 description string, 4 name string, 6 type string, \
    20 uniqueItems bool, 23 x- *NamedAny
PathParameter: 1 required bool, 2 in string, 3 description string, 4 name string, 5 type string, \
    19 uniqueItems bool, 22 x- *NamedAny
Responses: 1 entries *NamedResponse
NamedResponse: 1 name string, 2 value ResponseValue
ResponseValue: 1 _ Response
Response: 1 description string, 2 schema SchemaItem, 5 x- *NamedAny
SchemaItem: 1 _ Schema
Schemas: 1 entries *NamedSchema
NamedSchema: 1 name string, 2 value Schema
Schema: 1 $ref string, 2 format string, 3 title string, 4 description string, 5 default Any, 6 multipleOf double, \
    7 maximum double, 8 exclusiveMaximum bool, 9 minimum double, 10 exclusiveMinimum bool, 11 maxLength int64, \
    12 minLength int64, 13 pattern string, 14 maxItems int64, 15 minItems int64, 16 uniqueItems bool, \
    17 maxProperties int64, 18 minProperties int64, 19 required *string, 20 enum *Any, \
    21 additionalProperties Additional, 22 type Strings, 23 items Items, 25 properties Schemas, 30 example Any, \
    31 x- *NamedAny
Additional: 1 schema ?Schema, 2 boolean ?bool
Items: 1 _ *Schema
Strings: 1 _ *string
Requirement: 1 entries *NamedStrings
NamedStrings: 1 name string, 2 value Strings
Schemes: 1 entries *NamedScheme
NamedScheme: 1 name string, 2 value Scheme
Scheme: 2 _ ApiKey
ApiKey: 1 type string, 2 name string, 3 in string, 4 description string, 5 x- *NamedAny
NamedAny: 1 name string, 2 value Any
Any: 2 yaml bytes
""")
_PARAMETER = _SCHEMA["ParametersItem"]
_COERCIONS: Mapping[Kind, type] = {Kind.BYTES: bytes, Kind.INT64: int, Kind.DOUBLE: float, Kind.BOOL: bool}


def encode_v2(document: Mapping[str, Any]) -> bytes:
    """The document as an ``openapi.v2.Document`` message."""
    return _encode(_SCHEMA["Document"], document)


def _encode(message: Message, value: Any) -> bytes:
    """Encode a JSON value as ``message``, whose fields are in the order of their numbers. Other keys are left out."""
    checkpoint()
    members = _members(message, value)
    pieces: list[bytes] = []
    for field in message.fields:
        if field.name in members:
            member = members[field.name]
            items = member if field.is_repeated and isinstance(member, list) else [member]
            pieces += [_encode_field(message, field, item) for item in items]
    return b"".join(pieces)


def _encode_field(message: Message, field: Field, item: Any) -> bytes:
    if field.message is _PARAMETER:
        data = _encode_parameter(orjson.dumps(item))
    elif field.message is not None:
        data = _encode(field.message, item)
    elif field.kind is Kind.STRING:
        data = str(item).encode()
        if not data and not field.is_repeated:
            return b""
    else:
        return message.encode({field.name: _COERCIONS[field.kind](item)})
    return field.tag + encode_varint(len(data)) + data


@lru_cache(maxsize=64)
def _encode_parameter(text: bytes) -> bytes:
    """Much of the document is the same few parameters."""
    return _encode(_PARAMETER, orjson.loads(text))


def _members(message: Message, value: Any) -> Fields:
    """Return a JSON value's parts by the names of the fields of ``message``."""
    first = message.fields[0].name
    if message.name == "Any":
        return {"yaml": orjson.dumps(value) + b"\n"}
    if message.name == "Additional":
        value = {"boolean" if isinstance(value, bool) else "schema": value}
    elif message.name == "Parameter":
        value = {"body" if value["in"] == "body" else "other": value}
    elif message.name == "NonBodyParameter":
        value = {"query" if value["in"] == "query" else "path": value}
    elif first == "_":
        value = {"_": value}
    elif first == "entries":
        value = {"entries": [{"name": name, "value": item} for name, item in value.items()]}
    elif extensions := [{"name": key, "value": item} for key, item in value.items() if key.startswith("x-")]:
        value = {**value, "x-": extensions}
    members: Fields = value
    return members
