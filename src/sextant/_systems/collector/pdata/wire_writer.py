"""Writes OTLP's wire format directly: the functions of ``wire.protobuf.writer``, and values and attributes.

The module is meant to be compiled by mypyc, and also runs as it is.
"""

from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._shared.wire.protobuf.writer import (
    field_size,
    rewrite_length,
    varint_size,
    write_bytes,
    write_double,
    write_fixed32,
    write_fixed64,
    write_header,
    write_int,
    write_string,
    write_varint,
)

__all__ = [
    "MAX_DEPTH",
    "any_value",
    "field_size",
    "rewrite_length",
    "varint_size",
    "write_any_value",
    "write_attributes",
    "write_bytes",
    "write_double",
    "write_fixed32",
    "write_fixed64",
    "write_header",
    "write_int",
    "write_key_value",
    "write_string",
    "write_varint",
]

MAX_DEPTH: Final = 30
"""The deepest nesting of lists and maps in a value. Protobuf decoders stop at 100 messages, and a map takes three."""

_STRING_VALUE: Final = 0x0A
_INT_VALUE: Final = 0x18
_DOUBLE_VALUE: Final = 0x21
_ARRAY_VALUE: Final = 0x2A
_KVLIST_VALUE: Final = 0x32
_BYTES_VALUE: Final = 0x3A
_VALUES: Final = 0x0A
_KEY: Final = 0x0A
_VALUE: Final = 0x12
_STRING_HEADERS: Final = [bytes([_STRING_VALUE, length]) for length in range(0x80)]


def write_any_value(out: BytesWriter, tag: i64, value: object, depth: i64 = 0) -> None:
    """Append a field that holds an ``AnyValue``. After an error, ``out`` is as it was.

    ``value`` is None, a str, bool, int, float or bytes, or a list, tuple or dict of such values.

    Raises:
        ValueError: OTLP cannot hold the value: it has another type, a lone surrogate, an integer beyond 64 bits,
            a key that is not a str, or more than ``MAX_DEPTH`` levels.

    """
    if isinstance(value, str):
        data = value.encode()
        write_header(out, tag, field_size(len(data)))
        write_bytes(out, _STRING_VALUE, data)
    else:
        write_bytes(out, tag, any_value(value, depth))


def write_key_value(out: BytesWriter, tag: i64, key: str, value: object, depth: i64 = 0) -> None:
    """Append a field that holds a ``KeyValue``, such as one attribute. It fails as ``write_any_value`` does."""
    name = key.encode()
    if isinstance(value, str):
        data = value.encode()
        size = field_size(len(data))
        _write_key(out, tag, name, size)
        write_bytes(out, _STRING_VALUE, data)
    elif isinstance(value, int) and not isinstance(value, bool):
        number = _int64(value)
        _write_key(out, tag, name, 1 + varint_size(number))
        write_int(out, _INT_VALUE, number)
    elif isinstance(value, float):
        _write_key(out, tag, name, 9)
        write_double(out, _DOUBLE_VALUE, value)
    else:
        data = any_value(value, depth)
        _write_key(out, tag, name, len(data))
        out.write(data)


def write_attributes(out: BytesWriter, tag: i64, attributes: dict[str, object], depth: i64 = 0) -> None:
    """Append one ``KeyValue`` field for each item. After an error, the items before the faulty one are written."""
    items: dict[object, object] = attributes  # type: ignore[assignment]  # the keys are checked here
    for key, value in items.items():
        if not isinstance(key, str):
            raise ValueError(f"a key of a map must be a string, not {type(key).__name__}")  # noqa: TRY004 - one error for all
        write_key_value(out, tag, key, value, depth)


def any_value(value: object, depth: i64 = 0) -> bytes:
    """Return the encoded ``AnyValue`` message, without a tag or length. It fails as ``write_any_value`` does."""
    if value is None:
        return b""
    if isinstance(value, bool):
        return b"\x10\x01" if value else b"\x10\x00"
    if isinstance(value, str) and len(value) < 0x80:
        data = value.encode()
        if len(data) < 0x80:
            return _STRING_HEADERS[len(data)] + data
    out = BytesWriter()
    if isinstance(value, str):
        write_string(out, _STRING_VALUE, value)
    elif isinstance(value, int):
        write_int(out, _INT_VALUE, _int64(value))
    elif isinstance(value, float):
        write_double(out, _DOUBLE_VALUE, value)
    elif isinstance(value, bytes):
        write_bytes(out, _BYTES_VALUE, value)
    elif depth >= MAX_DEPTH:
        raise ValueError(f"a value is nested more than {MAX_DEPTH} levels deep")
    elif isinstance(value, dict):
        inner = BytesWriter()
        write_attributes(inner, _VALUES, value, depth + 1)
        write_bytes(out, _KVLIST_VALUE, inner.getvalue())
    elif isinstance(value, (list, tuple)):
        inner = BytesWriter()
        for item in value:
            write_any_value(inner, _VALUES, item, depth + 1)
        write_bytes(out, _ARRAY_VALUE, inner.getvalue())
    else:
        raise ValueError(f"OTLP has no value of the type {type(value).__name__}")
    return out.getvalue()


def _write_key(out: BytesWriter, tag: i64, name: bytes, value_size: i64) -> None:
    """Append a ``KeyValue`` field up to the content of its ``AnyValue``, which has ``value_size`` bytes."""
    length: i64 = len(name)
    if length == 0:
        write_header(out, tag, field_size(value_size))
    else:
        write_header(out, tag, field_size(length) + field_size(value_size))
        write_bytes(out, _KEY, name)
    write_header(out, _VALUE, value_size)


def _int64(value: int) -> i64:
    if -0x2000_0000_0000_0000 < value < 0x2000_0000_0000_0000:  # compiled, this needs no big integers
        return value
    if not -0x8000_0000_0000_0000 <= value <= 0x7FFF_FFFF_FFFF_FFFF:
        raise ValueError("an integer does not fit into 64 bits")
    return value
