"""Writes OTLP/JSON from the bytes that the protobuf library encodes.

In these, no singular field occurs twice, the values of a repeated field are adjacent, and numbers are packed. So one
pass suffices. Unknown fields are left out.
"""

import base64
import math
from typing import Any, Final

import orjson
from librt.strings import BytesWriter, read_f64_le, read_i32_le, read_i64_le
from mypy_extensions import i64

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.wire.otlp_json import tables
from sextant._shared.wire.otlp_json.tables import Field, MessageTable
from sextant._shared.wire.protobuf.reader import next_field, read_int64, read_text, skip

_QUOTE: Final = 0x22
_COMMA: Final = 0x2C
_BACKSLASH: Final = 0x5C
_OPEN_BRACE: Final = 0x7B
_CLOSE_BRACE: Final = 0x7D
_CLOSE_BRACKET: Final = 0x5D
_SPACE: Final = 0x20
_DIGITS: Final = b"0123456789abcdef"
_BYTES_PER_CHECKPOINT: Final = 4096
_DUMPS: Final = orjson.dumps


def json_text(message: Any) -> bytes:
    data: bytes = message.SerializeToString()
    checkpoint()
    out = BytesWriter()
    _write_message(out, tables.table_of(message.DESCRIPTOR), data, 0, len(data))
    return out.getvalue()


def _write_message(out: BytesWriter, table: MessageTable, data: bytes, at: i64, end: i64) -> None:
    out.append(_OPEN_BRACE)
    previous: Field | None = None
    last_checkpoint = at
    while at < end:
        tag, start, at = next_field(data, at, end)
        field = table.by_tag[tag] if tag < len(table.by_tag) else None
        if field is None:
            continue
        if previous is not None:
            if previous.is_repeated and field is not previous:
                out.append(_CLOSE_BRACKET)
            out.append(_COMMA)
        if field is not previous:
            out.write(field.json_prefix)
        _write_value(out, field, data, start, at)
        previous = field
        if at - last_checkpoint >= _BYTES_PER_CHECKPOINT:
            checkpoint()
            last_checkpoint = at
    if previous is not None and previous.is_repeated:
        out.append(_CLOSE_BRACKET)
    out.append(_CLOSE_BRACE)


def _write_value(out: BytesWriter, field: Field, data: bytes, start: i64, end: i64) -> None:
    if field.kind == tables.MESSAGE:
        _write_message(out, field.message, data, start, end)
    elif field.kind == tables.STRING:
        _write_string(out, data, start, end)
    elif field.kind == tables.ID:
        out.append(_QUOTE)
        for at in range(start, end):
            out.append(_DIGITS[data[at] >> 4])
            out.append(_DIGITS[data[at] & 15])
        out.append(_QUOTE)
    elif field.kind == tables.BYTES:
        out.write(b'"' + base64.b64encode(data[start:end]) + b'"')
    else:
        while start < end:  # one number, or packed ones
            _write_number(out, field, data, start, end)
            start = skip(data, field.value_wire_type, start, end)
            if start < end:
                out.append(_COMMA)


def _write_string(out: BytesWriter, data: bytes, start: i64, end: i64) -> None:
    for at in range(start, end):
        byte: i64 = data[at]
        if byte < _SPACE or byte in (_QUOTE, _BACKSLASH):
            out.write(_DUMPS(read_text(data, start, end)))
            return
    out.append(_QUOTE)
    out.write(data[start:end])
    out.append(_QUOTE)


def _write_number(out: BytesWriter, field: Field, data: bytes, at: i64, end: i64) -> None:
    if field.kind == tables.DOUBLE:
        out.write(_double_text(read_f64_le(data, at)))
    elif field.kind == tables.BOOL:
        out.write(b"true" if data[at] else b"false")
    elif field.is_quoted:
        out.append(_QUOTE)
        out.write(str(_read_integer(field, data, at, end)).encode())
        out.append(_QUOTE)
    else:
        out.write(str(_read_integer(field, data, at, end)).encode())


def _read_integer(field: Field, data: bytes, at: i64, end: i64) -> int:
    if field.kind == tables.FIXED64:
        number = int(read_i64_le(data, at))
    elif field.kind == tables.FIXED32:
        number = int(read_i32_le(data, at))
    else:
        number = read_int64(data, at, end)
    if field.kind == tables.ZIGZAG:
        return (number >> 1 & field.maximum) ^ -(number & 1)
    is_wrapped = number < 0 and field.minimum == 0
    return number & field.maximum if is_wrapped else number


def _double_text(value: float) -> bytes:
    if math.isnan(value):
        return b'"NaN"'
    if math.isinf(value):
        return b'"Infinity"' if value > 0 else b'"-Infinity"'
    return _DUMPS(value)
