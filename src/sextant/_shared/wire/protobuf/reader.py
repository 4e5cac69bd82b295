"""Reads fields from protobuf's wire format in place, without message objects.

Each function takes the bytes, a position in them and the ``end`` of the enclosing message, and never reads past that
end. Malformed input raises protobuf's own ``DecodeError``. A ``tag`` is ``number << 3 | wire type``.

The module is meant to be compiled by mypyc, where ``i64`` is a machine integer, and also runs as it is. An
``i64`` goes to the heap if it is unpacked into a bare ``_``, or meets a plain literal in a conditional expression.
"""

from typing import Final

from google.protobuf.message import DecodeError
from librt.strings import read_i64_le
from mypy_extensions import i64

VARINT: Final = 0
FIXED64: Final = 1
DELIMITED: Final = 2
FIXED32: Final = 5
_GROUP_START: Final = 3
_GROUP_END: Final = 4
_CORRUPT: Final = "Error parsing message: the wire format was corrupt"
MAX_I64: Final[i64] = 0x7FFF_FFFF_FFFF_FFFF


def read_varint(data: bytes, at: i64, end: i64) -> tuple[i64, i64]:
    """Return a tag or a length, and the position after it."""
    if at < end:
        byte: i64 = data[at]
        if byte < 0x80:
            return byte, at + 1
    return _read_long_varint(data, at, end)


def _read_long_varint(data: bytes, at: i64, end: i64) -> tuple[i64, i64]:
    value: i64 = 0
    shift: i64 = 0
    while at < end and shift < 70:
        byte: i64 = data[at]
        at += 1
        if shift < 35:
            value |= (byte & 0x7F) << shift
        elif byte & 0x7F:
            break
        if byte < 0x80:
            return value, at
        shift += 7
    raise DecodeError(_CORRUPT)


def read_int64(data: bytes, at: i64, end: i64) -> int:
    """Return the value of a varint field as a signed 64-bit integer."""
    value = 0
    shift = 0
    while at < end and shift < 70:
        byte: int = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value if shift < 63 else (value + (1 << 63)) % (1 << 64) - (1 << 63)
        shift += 7
    raise DecodeError(_CORRUPT)


def read_i64(data: bytes, at: i64, end: i64) -> tuple[i64, i64]:
    """Return a varint as a signed machine integer, and the position after it."""
    value: i64 = 0
    shift: i64 = 0
    while at < end and shift < 70:
        byte: i64 = data[at]
        at += 1
        if shift < 63:
            value |= (byte & 0x7F) << shift
        elif byte & 1:
            value = value - MAX_I64 - 1
        if byte < 0x80:
            return value, at
        shift += 7
    raise DecodeError(_CORRUPT)


def unzigzag(value: i64) -> i64:
    """Return the ``sint64`` whose varint has this value. For a ``sint32``, give the low 32 bits."""
    return ((value >> 1) & MAX_I64) ^ -(value & 1)


def unsigned_float(value: i64) -> float:
    """Return the ``uint64`` that has the bits of ``value``, as a float."""
    return float(value) if value >= 0 else float(int(value) + (1 << 64))


def read_uint64(data: bytes, at: i64) -> int:
    """Return the value of a ``fixed64`` field whose bounds ``skip`` has checked."""
    value = int(read_i64_le(data, at))
    return value if value >= 0 else value + (1 << 64)


def read_delimited(data: bytes, at: i64, end: i64) -> tuple[i64, i64]:
    """Return where the content of a length-delimited field starts and ends. ``at`` is after its tag."""
    length, start = read_varint(data, at, end)
    if length > end - start:
        raise DecodeError(_CORRUPT)
    return start, start + length


def skip(data: bytes, tag: i64, at: i64, end: i64) -> i64:
    """Return the position after the field with this ``tag``. ``at`` is after the tag."""
    kind = tag & 7
    if kind == DELIMITED:
        length, at = read_varint(data, at, end)
        at += length
    elif kind == VARINT:
        while at < end and data[at] >= 0x80:
            at += 1
        at += 1
    elif kind == FIXED64:
        at += 8
    elif kind == FIXED32:
        at += 4
    elif kind == _GROUP_START:
        at = _skip_group(data, at, end)
    else:
        raise DecodeError(_CORRUPT)
    if at > end:
        raise DecodeError(_CORRUPT)
    return at


def _skip_group(data: bytes, at: i64, end: i64) -> i64:
    depth: i64 = 1
    while depth:
        tag, at = read_varint(data, at, end)
        if tag & 7 == _GROUP_START:
            depth += 1
        elif tag & 7 == _GROUP_END:
            depth -= 1
        else:
            at = skip(data, tag, at, end)
    return at


def next_field(data: bytes, at: i64, end: i64) -> tuple[i64, i64, i64]:
    """Return the tag of the field at ``at``, and where its content, without a length, starts and ends."""
    if at + 2 < end:  # the usual cases need no further call
        tag: i64 = data[at]
        first: i64 = data[at + 1]
        if tag & 0x87 == DELIMITED:
            start = at + 2
            if first >= 0x80:
                second: i64 = data[start]
                first = (first & 0x7F) | second << 7
                if second >= 0x80:
                    first = end
                start += 1
            if first <= end - start:
                return tag, start, start + first
        elif tag & 0x87 == FIXED64 and at + 9 <= end:
            return tag, at + 1, at + 9
        elif tag & 0x87 == VARINT and first < 0x80:
            return tag, at + 1, at + 2
    tag, at = read_varint(data, at, end)
    if tag & 7 == DELIMITED:
        start, at = read_delimited(data, at, end)
        return tag, start, at
    return tag, at, skip(data, tag, at, end)


def checked_field(data: bytes, at: i64, end: i64) -> tuple[i64, i64, i64]:
    """Read as ``next_field`` does, but refuse an impossible field number, an overlong varint, and a group."""
    tag, start, at = next_field(data, at, end)
    if tag < 8 or tag > 0xFFFF_FFFF or (tag & 7 == VARINT and at - start > 10):
        raise DecodeError(_CORRUPT)
    if tag & 7 == _GROUP_START:
        raise DecodeError("Error parsing message: proto3 has no groups")
    return tag, start, at


def refuse_known(tag: i64, last_known: i64) -> None:
    """Refuse a field that its reader has not recognized although its number is at most ``last_known``.

    Such a field has a wrong wire type. Skipping it as an unknown field would silently lose its value.
    """
    if tag >> 3 <= last_known:
        raise DecodeError(f"proto: wrong wireType = {tag & 7} for field {tag >> 3}")


def find_message(data: bytes, wanted: i64, at: i64, end: i64) -> tuple[bytes, i64, i64]:
    """Return the bytes that hold a singular message field, and its start and end in them. A missing one is empty.

    Protobuf merges the occurrences of such a field, which is the same as concatenating them.
    """
    first: i64 = -1
    last: i64 = -1
    pieces: list[bytes] | None = None
    while at < end:
        tag, start, at = next_field(data, at, end)
        if tag != wanted:
            continue
        if first < 0:
            first, last = start, at
        elif pieces is None:
            pieces = [data[first:last], data[start:at]]
        else:
            pieces.append(data[start:at])
    if pieces is not None:
        whole = b"".join(pieces)
        return whole, 0, len(whole)
    if first < 0:
        return data, 0, 0
    return data, first, last


def read_text(data: bytes, start: i64, end: i64) -> str:
    """Return the content of a string field."""
    try:
        return data[start:end].decode()
    except UnicodeDecodeError:
        raise DecodeError("Error parsing message: a string field has invalid UTF-8") from None


def is_at(known: bytes, data: bytes, start: i64, length: i64) -> bool:
    """Whether ``known``, which has this ``length``, is in ``data`` at ``start``."""
    at: i64 = 0
    if length < 8:
        while at < length and known[at] == data[start + at]:
            at += 1
        return at == length
    while at < length - 8:
        if read_i64_le(known, at) != read_i64_le(data, start + at):
            return False
        at += 8
    return read_i64_le(known, length - 8) == read_i64_le(data, start + length - 8)
