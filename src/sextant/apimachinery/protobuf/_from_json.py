"""Encodes an object's JSON text as protobuf.

The field sets in ``managedFields`` are about half of an object, and are JSON in protobuf too, so they are not parsed.
"""

from functools import cache
from types import GenericAlias
from typing import Any, TypedDict

import msgspec
import orjson

from sextant.apimachinery.protobuf.encoding import encode_message
from sextant.apimachinery.protobuf.fields import META, fields_of, resolve


def encode_json(message: str, text: bytes) -> bytes:
    """``message`` is that of a kind with ObjectMeta."""
    document = _parser(message).decode(text)
    for entry in document["metadata"].get("managedFields") or ():
        if "fieldsV1" in entry:
            field_set = bytes(entry["fieldsV1"])
            entry["fieldsV1"] = None if field_set == b"null" else orjson.Fragment(field_set)
    return encode_message(message, document)


@cache
def _parser(message: str) -> "msgspec.json.Decoder[Any]":
    entry = _typed_dict(f"{META}ManagedFieldsEntry", fieldsV1=msgspec.Raw)
    metadata = _typed_dict(f"{META}ObjectMeta", managedFields=GenericAlias(list, (entry,)) | None)
    return msgspec.json.Decoder(_typed_dict(message, metadata=metadata))


def _typed_dict(message: str, **types: Any) -> Any:
    """Return the type of a message's JSON, in which members other than ``types`` may be anything."""
    define: Any = TypedDict
    return define(message, dict.fromkeys(_json_names(message), Any) | types, total=False)


def _json_names(message: str) -> list[str]:
    names: list[str] = []
    for field in fields_of(message):
        names += _json_names(resolve(message, field.type)) if field.is_inline else [field.json_name]
    return names
