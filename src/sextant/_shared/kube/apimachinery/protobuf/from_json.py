"""Encodes an object's JSON text as protobuf.

Objects repeat their parts: a revision has most of the last one's, and replicas have the same probes, resources and
field sets. So only an object's outline is parsed. The lists, maps and structs in it stay text (``msgspec.Raw``), for
which the encoder remembers its recent results.
"""

from functools import cache
from types import GenericAlias
from typing import Any, Final, TypedDict

import msgspec

from sextant._shared.kube.apimachinery.protobuf.encoding import encode_message
from sextant._shared.kube.apimachinery.protobuf.fields import Field, fields_of, resolve

_OUTLINE: Final = frozenset({"metadata", "managedFields", "spec", "status", "containers", "initContainers"})
"""The structs that usually differ between two objects. Even replicas' containers do, in the mount of their token."""
_SCALARS: Final = frozenset({"string", "bytes", "bool", "int32", "int64", "double", "Time", "MicroTime"})


def encode_json(message: str, text: bytes) -> bytes:
    return encode_message(message, _parser(message).decode(text))


@cache
def _parser(message: str) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(_outline(message))


@cache
def _outline(message: str) -> Any:
    define: Any = TypedDict
    return define(message, _member_types(message), total=False)


def _member_types(message: str) -> dict[str, Any]:
    types: dict[str, Any] = {}
    for field in fields_of(message):
        if field.is_inline:
            types |= _member_types(resolve(message, field.type))
        else:
            types[field.json_name] = _member_type(message, field)
    return types


def _member_type(message: str, field: Field) -> Any:
    if field.type.rpartition(".")[2] in _SCALARS:
        return Any
    if field.is_map or field.json_name not in _OUTLINE:
        return msgspec.Raw
    struct = _outline(resolve(message, field.type)) | None
    return GenericAlias(list, (struct,)) | None if field.is_repeated else struct
