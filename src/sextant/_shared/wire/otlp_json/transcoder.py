"""Turns a parsed OTLP/JSON document into protobuf bytes, without message objects.

Each JSON object takes two passes. The first looks its keys up in the message type's table, and notes each value at its
field's index. Unknown keys are skipped, null means absent, and the last member of a oneof wins. The second writes the
noted fields in the order of their numbers, and omits defaults. So the bytes are those of the protobuf library, whatever
the order of the keys.

The package is meant to be compiled by mypyc, and also runs as it is. Values from the document are declared ``object``
until they are checked: compiled code would answer a value of another than the declared type with a ``TypeError``.
"""

import logging
import math
from typing import Any, Final

from librt.strings import BytesWriter, write_f64_le, write_i32_le, write_i64_le
from mypy_extensions import i32, i64

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.wire.otlp_json import scalars, tables
from sextant._shared.wire.otlp_json.tables import Field, MessageTable
from sextant._shared.wire.proto.codec import encode_varint

MAX_DEPTH: Final = 100
"""The deepest nesting of messages, as in protobuf's decoders."""
_SHOWN_LENGTH: Final = 64
_FORMER_SCOPE: Final = ("instrumentation_library", "instrumentationLibrary")
_BYTES_PER_CHECKPOINT: Final = 1024
_LOGGER: Final = logging.getLogger("sextant.wire.otlp_json")
_WARNED_OF: Final[set[str]] = set()


def transcode(descriptor: Any, document: dict[str, Any], dropped: set[str] | None = None) -> bytes:
    """Encode a document as the message type ``descriptor``. Other time slices and threads run within long arrays.

    A sentence is added to ``dropped`` for each kind of value that was accepted but could not be kept.

    Raises:
        ValueError: the document is no such message. The text starts with the fields that lead to the fault.

    """
    table = tables.table_of(descriptor)
    dropped = set() if dropped is None else dropped
    for name, value in document.items():
        if value and name.startswith("resource") and name not in table.by_name:
            dropped.add(f"{name[:_SHOWN_LENGTH]} is dropped: this path takes {table.fields[0].name}")
    return _encode_message(table, document, 1, dropped)


def _encode_message(table: MessageTable, document: object, depth: i64, dropped: set[str]) -> bytes:
    if depth > MAX_DEPTH:
        raise ValueError(f"max recursion depth of {MAX_DEPTH} exceeded")
    if not isinstance(document, dict):
        return _encode_message(table, _as_object(table, document, dropped), depth, dropped)
    values: list[object] = [None] * len(table.fields)
    present = _note_values(table, document, values, dropped)
    out = BytesWriter()
    index: i64 = 0
    while present >> index:
        if present >> index & 1:
            field = table.fields[index]
            start: i64 = len(out)
            try:
                _write_field(out, field, values[index], depth, dropped)
            except ValueError as error:
                if not _has_former_name(field, document):
                    raise ValueError(f"{field.name}: {error}") from None
                out.truncate(start)
                dropped.add(f"{field.name} of OTLP before 0.19 is malformed and dropped")
        index += 1
    return out.getvalue()


def _has_former_name(field: Field, document: dict[str, object]) -> bool:
    """Whether a field's key is unknown to today's OTLP. Its value then cannot make the request invalid."""
    return field.is_former or (field.name == "scope" and "scope" not in document)


def _as_object(table: MessageTable, value: object, dropped: set[str]) -> dict[str, object]:
    """Return the object that null, a string or an array of strings stands for, as in ``"body": "text"``."""
    if value is None or value == []:  # PHP and Lua write an empty object as []
        return {}
    is_strings = isinstance(value, list) and all(isinstance(item, str) for item in value)
    if not is_strings and not isinstance(value, str):
        raise scalars.unexpected(value, "an object")
    if table.name == "AnyValue":
        return {"arrayValue" if is_strings else "stringValue": value}
    if table.name == "ArrayValue" and is_strings:
        return {"values": value}
    dropped.add(f"text in place of a {table.name} object is dropped")
    if table.name not in _WARNED_OF:
        _WARNED_OF.add(table.name)
        _LOGGER.warning("OTLP/JSON has text in place of a %s object. All such text is dropped", table.name)
    return {}


def _note_values(table: MessageTable, document: dict[str, object], values: list[object], dropped: set[str]) -> i64:
    """Put each value at its field's index in ``values``, and return the set of the fields that are present."""
    present: i64 = 0
    for name, value in document.items():
        field = table.by_name.get(name)
        if field is None and name in _FORMER_SCOPE and "scope" not in document:
            field = table.by_name.get("scope")
        if field is None:
            meant = table.by_lower_name.get(name.lower())
            if meant is not None:
                dropped.add(f"{meant.name} in other letter case is dropped")
            continue
        bit: i64 = 1 << field.index
        if value is None:
            present &= ~bit
            continue
        present &= ~field.oneof
        values[field.index] = _merged(field, values[field.index], value) if present & bit else value
        present |= bit
    return present


def _merged(field: Field, first: object, second: object) -> object:
    """Return the value of a field that is given under both spellings of its name."""
    if isinstance(first, dict) and isinstance(second, dict):
        return first | second
    if field.kind == tables.ENUM:
        return scalars.read_enum(second, field.enum, default=scalars.read_enum(first, field.enum))
    return second


def _write_field(out: BytesWriter, field: Field, value: object, depth: i64, dropped: set[str]) -> None:
    if not field.is_repeated:
        start: i64 = len(out)
        out.write(field.tag)
        is_default = _write_value(out, field, value, depth, dropped)
        if is_default and not field.has_presence:
            out.truncate(start)
    elif not isinstance(value, list):
        raise scalars.unexpected(value, "an array")
    elif field.kind <= tables.BYTES:
        _write_items(out, field, field.tag, value, depth, dropped)
    elif value:
        packed = BytesWriter()
        _write_items(packed, field, b"", value, depth, dropped)
        out.write(field.tag)
        _write_delimited(out, packed.getvalue())


def _write_items(
    out: BytesWriter, field: Field, tag: bytes, items: list[object], depth: i64, dropped: set[str]
) -> None:
    last_checkpoint: i64 = len(out)
    for item in items:
        out.write(tag)
        _write_value(out, field, item, depth, dropped)
        if len(out) - last_checkpoint >= _BYTES_PER_CHECKPOINT:
            checkpoint()
            last_checkpoint = len(out)


def _write_value(out: BytesWriter, field: Field, value: object, depth: i64, dropped: set[str]) -> bool:
    """Append a value without a tag, and return whether it is its type's default."""
    kind = field.kind
    if kind == tables.MESSAGE:
        data = _encode_message(field.message, value, depth + 1, dropped)
    elif kind == tables.STRING:
        data = scalars.read_string(value)
    elif kind == tables.ID:
        data = scalars.read_id(value)
    elif kind == tables.BYTES:
        data = scalars.read_bytes(value)
    else:
        return _write_number(out, field, value, dropped)
    _write_delimited(out, data)
    return len(data) == 0


def _write_number(out: BytesWriter, field: Field, value: object, dropped: set[str]) -> bool:
    """Do the work of ``_write_value`` for the kinds that have no length."""
    kind = field.kind
    if kind == tables.DOUBLE:
        double = scalars.read_double(value)
        write_f64_le(out, double)
        return double == 0 and math.copysign(1.0, double) > 0
    if kind == tables.BOOL:
        is_true = scalars.read_bool(value)
        out.append(int(is_true))
        return not is_true
    number = scalars.read_enum(value, field.enum) if kind == tables.ENUM else scalars.read_integer(value)
    if kind == tables.ENUM and number == 0 and value and scalars.read_enum(value, field.enum, default=1):
        dropped.add(f"an unknown name as {field.name} is dropped")
    if not field.minimum <= number <= field.maximum:
        raise scalars.unexpected(value, f"an integer from {field.minimum} to {field.maximum}")
    if kind == tables.FIXED64:
        write_i64_le(out, number - (1 << 64) if number >= 1 << 63 else number)
    elif kind == tables.FIXED32:
        write_i32_le(out, i32(number - (1 << 32) if number >= 1 << 31 else number))
    elif kind == tables.ZIGZAG:
        _write_varint(out, 2 * number if number >= 0 else -2 * number - 1)
    else:
        _write_varint(out, number)
    return number == 0


def _write_delimited(out: BytesWriter, data: bytes) -> None:
    _write_varint(out, len(data))
    out.write(data)


def _write_varint(out: BytesWriter, number: int) -> None:
    if 0 <= number < 0x80:
        out.append(number)
    else:
        out.write(encode_varint(number))
