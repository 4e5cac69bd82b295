"""Builds protobuf message classes from a compact table, using Google's library and no generated code.

Each line defines one message: ``Name: number name type, …``; ``*`` before a type means repeated. Scalars are named as
in .proto files; every other type is the name of a message.
"""

from collections.abc import Mapping
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_FIELD: Final = descriptor_pb2.FieldDescriptorProto


def messages(package: str, table: str) -> Mapping[str, Any]:
    """Build the protobuf message classes that ``table`` defines, and return them by name.

    Each line of ``table`` is ``Name: number name type, …``. Fields have presence, repeated numbers may come packed or
    not, and a string that is not UTF-8 is a ``DecodeError``.
    """
    file = descriptor_pb2.FileDescriptorProto(
        name=f"{package}.proto", package=package, syntax="editions", edition=descriptor_pb2.EDITION_2023
    )
    rows = [line.partition(":") for line in table.strip().splitlines()]
    for name, _, fields in rows:
        message = file.message_type.add(name=name.strip())
        for item in filter(None, (part.strip() for part in fields.split(","))):
            _add_field(message, item, package)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {
        name.strip(): message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{package}.{name.strip()}"))
        for name, _, _ in rows
    }


def _add_field(message: descriptor_pb2.DescriptorProto, item: str, package: str) -> None:
    number, name, kind = item.split()
    is_repeated = kind.startswith("*")
    kind = kind.lstrip("*")
    label = _FIELD.LABEL_REPEATED if is_repeated else _FIELD.LABEL_OPTIONAL
    field = message.field.add(number=int(number), name=name, label=label)
    scalar = f"TYPE_{kind.upper()}"
    if kind.islower():
        field.type = _FIELD.Type.Value(scalar)
    else:
        field.type = _FIELD.TYPE_MESSAGE
        field.type_name = f".{package}.{kind}"
