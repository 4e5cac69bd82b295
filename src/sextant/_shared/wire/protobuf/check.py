"""Validates OTLP requests in their usual encoding and counts their items, without building messages.

The check only ever accepts what the protobuf library accepts and ``_otlp_compat`` leaves unchanged. For anything else,
be it malformed or merely unusual, it gives no verdict. It pays only where mypyc has compiled it.
"""

from typing import Any, Final, final

from librt.strings import read_i64_le
from mypy_extensions import i64

# what a tag stands for; a message is _MESSAGE plus its number
_UNKNOWN: Final = 0
_VARINT: Final = 1
_FIXED32: Final = 2
_FIXED64: Final = 3
_BYTES: Final = 4
_STRING: Final = 5
_TRACE_ID: Final = 6
_SPAN_ID: Final = 7
_PACKED_FIXED64: Final = 8
_PACKED_VARINTS: Final = 9
_MESSAGE: Final = 10

# the flags of a message type, in the places of tags that no field can have
_IS_ITEM: Final = 0
_IS_DATA: Final = 1

_NO_VERDICT: Final = -1
_MAX_DEPTH: Final = 60
_LOW_BITS: Final = 0x0101_0101_0101_0101
_WIRE_TYPES: Final = {_VARINT: 0, _FIXED64: 1, _FIXED32: 5}
_IDS: Final = {"trace_id": _TRACE_ID, "span_id": _SPAN_ID, "parent_span_id": _SPAN_ID}
_ITEMS: Final = ("Span", "LogRecord", "DataPoint")


def _kind_of(field: Any) -> int:
    is_repeated = field.default_value == []
    if field.type in (field.TYPE_FIXED64, field.TYPE_SFIXED64, field.TYPE_DOUBLE):
        return _PACKED_FIXED64 if is_repeated else _FIXED64
    if field.type == field.TYPE_STRING:
        return _STRING
    if field.type == field.TYPE_BYTES:
        return _IDS.get(field.name, _BYTES)
    if field.type in (field.TYPE_FIXED32, field.TYPE_SFIXED32, field.TYPE_FLOAT):
        return _UNKNOWN if is_repeated else _FIXED32
    return _PACKED_VARINTS if is_repeated else _VARINT


@final
class Checker:
    """Checks the requests of the message type with this ``descriptor``."""

    def __init__(self, descriptor: Any) -> None:
        # 256 bytes for each message type: the kind of each tag, and its flags
        table = bytearray()
        types = [descriptor]
        for message in types:
            kinds = bytearray(256)
            kinds[_IS_ITEM] = message.name.endswith(_ITEMS)
            kinds[_IS_DATA] = "data_points" in message.fields_by_name
            for field in message.fields:
                if field.message_type is not None and field.message_type not in types:
                    types.append(field.message_type)
                kind = _kind_of(field) if field.message_type is None else _MESSAGE + types.index(field.message_type)
                if field.number < 32:
                    kinds[field.number << 3 | _WIRE_TYPES.get(kind, 2)] = kind
            table += kinds
        self._table = bytes(table)

    def count(self, data: bytes) -> i64:
        """Return the number of spans, data points or log records of a valid request, or -1 for no verdict."""
        return _check(self._table, data, 0, len(data), 0, 0)


def _check(table: bytes, data: bytes, at: i64, end: i64, kinds: i64, depth: i64) -> i64:
    if depth > _MAX_DEPTH:
        return _NO_VERDICT
    count: i64 = 0
    while at + 1 < end:
        tag: i64 = data[at]
        if tag >= 0x80:
            at += 1
            if data[at] != 1 or at + 1 == end:
                return _NO_VERDICT
        kind: i64 = table[kinds + tag]
        if kind == _UNKNOWN or tag < 8:
            return _NO_VERDICT
        if kind < _BYTES:
            at = _after_varint(data, at + 1, end) if kind == _VARINT else at + 1 + 4 * (kind - _VARINT)
            continue
        length: i64 = data[at + 1]
        at += 2
        shift: i64 = 7
        while length >> shift and shift < 28 and at < end:
            byte: i64 = data[at]
            length += (byte - 1) << shift
            at += 1
            shift += 7
        if length >> shift or length > end - at:
            return _NO_VERDICT
        if kind >= _MESSAGE:
            inner_kinds = (kind - _MESSAGE) << 8
            inner = _check(table, data, at, at + length, inner_kinds, depth + 1)
            if inner < 0 or (count and table[inner_kinds + _IS_DATA]):  # a metric's second data may replace its first
                return _NO_VERDICT
            count += inner
        elif kind == _STRING:
            if not _is_text(data, at, at + length):
                return _NO_VERDICT
        elif not _is_sound(kind, data, at, length):
            return _NO_VERDICT
        at += length
    is_item: i64 = table[kinds + _IS_ITEM]
    return count + is_item if at == end else i64(_NO_VERDICT)


def _after_varint(data: bytes, at: i64, end: i64) -> i64:
    """Return the position after a varint, or one beyond ``end`` if it is malformed."""
    last = at + 9
    while at < end and at < last and data[at] >= 0x80:
        at += 1
    if at >= end or (at == last and data[at] > 1):
        return end + 1
    return at + 1


def _is_text(data: bytes, start: i64, end: i64) -> bool:
    """Whether the bytes are valid UTF-8. ASCII is recognized eight bytes at a time."""
    if start == end:
        return True
    if end >= 8:
        bits = read_i64_le(data, end - 8)
        if end - start < 8:
            bits >>= 8 * (8 - (end - start))
        for at in range(start, end - 8, 8):
            bits |= read_i64_le(data, at)
        if not bits >> 7 & _LOW_BITS:
            return True
    try:
        data[start:end].decode()
    except UnicodeDecodeError:
        return False
    return True


def _is_sound(kind: i64, data: bytes, at: i64, length: i64) -> bool:
    """Whether the content of a field of bytes, an ID or a packed field is valid. An ID of zeros is not."""
    if kind == _TRACE_ID:
        return length == 0 or (length == 16 and (read_i64_le(data, at + 8) != 0 or read_i64_le(data, at) != 0))
    if kind == _SPAN_ID:
        return length == 0 or (length == 8 and read_i64_le(data, at) != 0)
    if kind == _PACKED_VARINTS:
        end = at + length
        while at < end:
            at = _after_varint(data, at, end)
        return at == end
    return kind == _BYTES or length & 7 == 0
