"""Encodes and decodes protobuf messages as dictionaries, using a compiled ``FileDescriptorSet``.

The dictionaries follow the proto3 JSON mapping, with three exceptions. 64-bit integers stay numbers. Well-known types
stay plain messages. A decoded message includes every field without presence tracking, so an enum's zero value is named
like its other values.
"""

import base64
import zlib
from collections.abc import Callable, Collection
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.wire.proto.codec import ProtoError

type _Convert = Callable[[Any], Any]


class Signature(NamedTuple):
    """A gRPC method's signature: the full names of its request and response types, and whether it streams responses."""

    request: str
    reply: str
    is_stream: bool


class _Field(NamedTuple):
    name: str
    has_presence: bool
    read: _Convert
    write: _Convert


class Schema:
    """A protobuf schema, loaded on first use from a zlib-compressed ``FileDescriptorSet``.

    Bytes fields named in ``texts`` are represented as UTF-8 text instead of base64, and those in ``raw`` as bytes.
    """

    def __init__(self, asset: Path, texts: Collection[str] = (), *, raw: Collection[str] = ()) -> None:
        self._asset = asset
        self._texts = texts
        self._raw = raw
        self._classes: dict[str, Any] = {}
        self._plans: dict[str, dict[str, _Field]] = {}
        self._services: dict[str, dict[str, Signature]] = {}

    @cached_property
    def _pool(self) -> Any:
        pool: Any = DescriptorPool()
        for file in FileDescriptorSet.FromString(zlib.decompress(self._asset.read_bytes())).file:
            pool.Add(file)
        return pool

    def methods(self, service: str) -> dict[str, Signature]:
        if service not in self._services:
            self._services[service] = {
                method.name: Signature(
                    method.input_type.full_name, method.output_type.full_name, method.server_streaming
                )
                for method in self._pool.FindServiceByName(service).methods
            }
        return self._services[service]

    def descriptor(self, name: str) -> Any:
        """Return the protobuf descriptor of the message type ``name``."""
        return self._pool.FindMessageTypeByName(name)

    def encode(self, name: str, message: JSONMapping) -> bytes:
        """Encode a dictionary as the protobuf message type ``name``. Unknown keys are ignored.

        Raises:
            ProtoError: a value does not fit its field.

        """
        try:
            data: bytes = self._class(name)(**self._arguments(name, message)).SerializeToString()
        except (ValueError, TypeError) as error:
            raise ProtoError(f"cannot encode {name}: {error}") from error
        return data

    def decode(self, name: str, data: bytes) -> JSONObject:
        """Decode a protobuf message of the type ``name`` to a dictionary.

        Raises:
            ProtoError: the bytes are not a valid message of that type.

        """
        try:
            return self._document(name, self._class(name).FromString(data))
        except DecodeError as error:
            raise ProtoError(f"cannot decode {name}: {error}") from error

    def _class(self, name: str) -> Any:
        if name not in self._classes:
            self._classes[name] = GetMessageClass(self._pool.FindMessageTypeByName(name))
        return self._classes[name]

    def _arguments(self, name: str, message: JSONMapping) -> JSONObject:
        plan = self._plan(name)
        return {
            field.name: field.write(value)
            for key, value in message.items()
            if value is not None and (field := plan.get(key))
        }

    def _document(self, name: str, message: Any) -> JSONObject:
        return {
            key: read(getattr(message, field))
            for key, (field, has_presence, read, _) in self._plan(name).items()
            if not has_presence or message.HasField(field)
        }

    def _plan(self, name: str) -> dict[str, _Field]:
        if name not in self._plans:
            self._plans[name] = {
                field.json_name: _Field(field.name, field.has_presence, *self._field(field))
                for field in self._class(name).DESCRIPTOR.fields
            }
        return self._plans[name]

    def _field(self, field: Any) -> tuple[_Convert, _Convert]:
        """Return the converters that decode and encode a field's entire value, including repeated and map fields."""
        if field.message_type and field.message_type.GetOptions().map_entry:
            read, write = self._value(field.message_type.fields_by_name["value"])
            return _each_value(read), _each_value(write)
        read, write = self._value(field)
        # the default is what tells a list in every release of the library
        return (_each(read), _each(write)) if field.default_value == [] else (read, write)

    def _value(self, field: Any) -> tuple[_Convert, _Convert]:
        if field.message_type:
            name = field.message_type.full_name
            return lambda value: self._document(name, value), lambda value: self._arguments(name, value)
        if field.enum_type:
            names = {value.number: value.name for value in field.enum_type.values}
            return lambda number: names.get(number, number), lambda value: value or 0
        if field.full_name in self._texts:
            return lambda data: data.decode(errors="replace"), str.encode
        if field.full_name in self._raw:
            return bytes, bytes
        if field.type == FieldDescriptor.TYPE_BYTES:
            return lambda data: base64.b64encode(data).decode(), base64.b64decode
        kind = _SCALARS.get(field.type, int)
        return kind, kind


_SCALARS: dict[int, _Convert] = {
    FieldDescriptor.TYPE_STRING: str,
    FieldDescriptor.TYPE_BOOL: bool,
    FieldDescriptor.TYPE_DOUBLE: float,
    FieldDescriptor.TYPE_FLOAT: float,
}


def _each(convert: _Convert) -> _Convert:
    return lambda values: [convert(value) for value in values]


def _each_value(convert: _Convert) -> _Convert:
    return lambda values: {key: convert(values[key]) for key in values}
