"""Writes protobuf's wire format directly, without message objects.

Each function appends to a ``BytesWriter``. A ``tag`` is a field's encoded tag, ``number << 3 | wire type``. The bytes
are those that the protobuf library gives for the same values, except that callers decide which zero values to omit.
A nested message is written to a writer of its own and then appended with ``write_bytes``.

The module is meant to be compiled by mypyc, where ``i64`` is a machine integer, and also runs as it is. A byte is
appended as ``int(byte)``: mypyc inlines ``append`` for an int, but not for an ``i64``.
"""

from librt.strings import BytesWriter, write_f64_le, write_i32_le, write_i64_le
from mypy_extensions import i32, i64, u8


def varint_size(value: i64) -> i64:
    """Return the number of bytes of a varint. A negative one takes ten."""
    if value < 0:
        return 10
    size: i64 = 1
    while value > 0x7F:
        value >>= 7
        size += 1
    return size


def field_size(length: i64) -> i64:
    """Return the size of a length-delimited field with a one-byte tag and ``length`` bytes of content."""
    if length < 0x80:
        return length + 2
    return length + 1 + varint_size(length)


def zigzag(value: i64) -> i64:
    """Return the varint of a ``sint32``, or of a ``sint64`` below 2**62 in magnitude."""
    return (value * 2) ^ (value >> 63)


def write_varint(out: BytesWriter, value: i64) -> None:
    """Append a varint. A negative value is written in two's complement, as ``int64`` is."""
    if value < 0:
        out.append(int(value & 0x7F | 0x80))
        value = (value >> 7) & 0x01FF_FFFF_FFFF_FFFF
    while value > 0x7F:
        out.append(int(value & 0x7F | 0x80))
        value >>= 7
    out.append(int(value))


def rewrite_length(out: BytesWriter, at: i64, length: i64) -> None:
    """Overwrite the length at ``at`` with another of the same ``varint_size``."""
    while length > 0x7F:
        out[at] = u8(length & 0x7F | 0x80)
        length >>= 7
        at += 1
    out[at] = u8(length)


def write_header(out: BytesWriter, tag: i64, length: i64) -> None:
    """Append the tag and length of a length-delimited field; the caller appends the content."""
    if tag < 0x80 and length < 0x80:
        out.append(int(tag))
        out.append(int(length))
    else:
        write_varint(out, tag)
        write_varint(out, length)


def write_bytes(out: BytesWriter, tag: i64, data: bytes) -> None:
    """Append a length-delimited field: bytes, or an encoded message."""
    write_header(out, tag, len(data))
    out.write(data)


def write_string(out: BytesWriter, tag: i64, text: str) -> None:
    """Append a string field. A lone surrogate is a ``UnicodeEncodeError``."""
    write_bytes(out, tag, text.encode())


def write_int(out: BytesWriter, tag: i64, value: i64) -> None:
    """Append a varint field."""
    write_varint(out, tag)
    write_varint(out, value)


def write_fixed32(out: BytesWriter, tag: i64, value: i64) -> None:
    """Append a ``fixed32`` field; ``value`` is from 0 to 2**32 - 1."""
    write_varint(out, tag)
    write_i32_le(out, i32(value - 0x1_0000_0000 if value > 0x7FFF_FFFF else value))


def write_fixed64(out: BytesWriter, tag: i64, value: i64) -> None:
    """Append a ``fixed64`` field. A value from 2**63 up is given as the negative number with the same bits."""
    write_varint(out, tag)
    write_i64_le(out, value)


def write_double(out: BytesWriter, tag: i64, value: float) -> None:
    """Append a ``double`` field."""
    write_varint(out, tag)
    write_f64_le(out, value)
