"""What reading and writing OTLP/JSON need to know of each message type, read once from protobuf's descriptors."""

from typing import Any, Final, final

from google.protobuf.descriptor import FieldDescriptor
from mypy_extensions import i64

from sextant._shared.wire.proto.codec import encode_varint

# The kinds of field. Those up to BYTES are length-delimited; lists of the others are packed.
MESSAGE: Final = 0
STRING: Final = 1
ID: Final = 2
BYTES: Final = 3
BOOL: Final = 4
ENUM: Final = 5
DOUBLE: Final = 6
VARINT: Final = 7
ZIGZAG: Final = 8
FIXED32: Final = 9
FIXED64: Final = 10

_NO_RANGE: Final = (0, 0)
_INT32: Final = (-(2**31), 2**31 - 1)
_INT64: Final = (-(2**63), 2**63 - 1)
_UINT32: Final = (0, 2**32 - 1)
_UINT64: Final = (0, 2**64 - 1)
_TYPES: Final[dict[int, tuple[int, tuple[int, int]]]] = {
    FieldDescriptor.TYPE_MESSAGE: (MESSAGE, _NO_RANGE),
    FieldDescriptor.TYPE_STRING: (STRING, _NO_RANGE),
    FieldDescriptor.TYPE_BYTES: (BYTES, _NO_RANGE),
    FieldDescriptor.TYPE_BOOL: (BOOL, _NO_RANGE),
    FieldDescriptor.TYPE_DOUBLE: (DOUBLE, _NO_RANGE),
    FieldDescriptor.TYPE_ENUM: (ENUM, _INT32),
    FieldDescriptor.TYPE_INT32: (VARINT, _INT32),
    FieldDescriptor.TYPE_INT64: (VARINT, _INT64),
    FieldDescriptor.TYPE_UINT32: (VARINT, _UINT32),
    FieldDescriptor.TYPE_UINT64: (VARINT, _UINT64),
    FieldDescriptor.TYPE_SINT32: (ZIGZAG, _INT32),
    FieldDescriptor.TYPE_SINT64: (ZIGZAG, _INT64),
    FieldDescriptor.TYPE_FIXED32: (FIXED32, _UINT32),
    FieldDescriptor.TYPE_SFIXED32: (FIXED32, _INT32),
    FieldDescriptor.TYPE_FIXED64: (FIXED64, _UINT64),
    FieldDescriptor.TYPE_SFIXED64: (FIXED64, _INT64),
}
"""The kind and the range of each protobuf type. OTLP has no floats, groups or maps."""
_WIRE_TYPES: Final = {BOOL: 0, ENUM: 0, VARINT: 0, ZIGZAG: 0, DOUBLE: 1, FIXED64: 1, FIXED32: 5}
_LENGTH_DELIMITED: Final = 2

ID_FIELDS: Final = frozenset(("trace_id", "span_id", "parent_span_id", "profile_id"))
"""The fields of bytes that OTLP writes in hexadecimal digits instead of base64."""
_ALIASES: Final = {
    "instrumentation_library_spans": ("deprecated_scope_spans", "deprecatedScopeSpans"),
    "instrumentation_library_metrics": ("deprecated_scope_metrics", "deprecatedScopeMetrics"),
    "instrumentation_library_logs": ("deprecated_scope_logs", "deprecatedScopeLogs"),
}
"""The names that the Collector gives to former fields."""


@final
class MessageTable:
    """A message type's fields, in the order of their numbers, by both spellings of their names, and by tag."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.fields: list[Field] = []
        self.by_name: dict[str, Field] = {}
        self.by_lower_name: dict[str, Field] = {}
        self.by_tag: list[Field | None] = []


@final
class Field:
    """One of a message type's ``fields``. In a set of fields, it is the bit ``1 << index``."""

    def __init__(self, descriptor: Any, fields: list[Any], message: MessageTable) -> None:
        kind, (minimum, maximum) = _TYPES[descriptor.type]
        self.name: str = descriptor.json_name
        self.index: i64 = fields.index(descriptor)
        self.kind: i64 = ID if descriptor.name in ID_FIELDS else kind
        self.minimum = minimum
        self.maximum = maximum
        self.message = message
        self.has_presence: bool = descriptor.has_presence
        self.is_repeated: bool = descriptor.default_value == []
        self.is_former: bool = descriptor.GetOptions().deprecated

        self.json_prefix = f'"{self.name}":{"[" if self.is_repeated else ""}'.encode()
        self.is_quoted = maximum > _UINT32[1]

        self.value_wire_type: i64 = _WIRE_TYPES.get(kind, _LENGTH_DELIMITED)
        wire_type = _LENGTH_DELIMITED if self.is_repeated else int(self.value_wire_type)
        self.tag_number: int = descriptor.number << 3 | wire_type
        self.tag = encode_varint(self.tag_number)
        members = descriptor.containing_oneof.fields if descriptor.containing_oneof else []
        self.oneof: i64 = sum(1 << fields.index(member) for member in members)
        values = descriptor.enum_type.values if descriptor.enum_type else []
        self.enum: dict[str, int] = {value.name: value.number for value in values}


_NO_MESSAGE: Final = MessageTable("")
_TABLES: Final[dict[object, MessageTable]] = {}


def table_of(descriptor: Any) -> MessageTable:
    """Return the table of a message type. Other threads see it only once it is complete."""
    if descriptor not in _TABLES:
        _TABLES[descriptor] = _build(descriptor, {})
    return _TABLES[descriptor]


def _build(descriptor: Any, begun: dict[object, MessageTable]) -> MessageTable:
    if descriptor in begun:  # an AnyValue can contain itself
        return begun[descriptor]
    table = MessageTable(descriptor.name)
    begun[descriptor] = table
    declared = [descriptor.fields_by_number[number] for number in sorted(descriptor.fields_by_number)]
    for member in declared:
        message = _build(member.message_type, begun) if member.message_type else _NO_MESSAGE
        field = Field(member, declared, message)
        table.fields.append(field)
        table.by_name[member.name] = field
        table.by_name[member.json_name] = field
        for alias in _ALIASES.get(member.name, ()):
            table.by_name[alias] = field
        table.by_lower_name[member.json_name.lower()] = field
        table.by_tag.extend([None] * (field.tag_number - len(table.by_tag)))
        table.by_tag.append(field)
    return table
