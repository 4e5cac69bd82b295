"""Minimal protobuf encoding: varints and length-delimited fields."""

from collections.abc import Iterator

from sextant._shared.wire.proto.codec import ProtoError, encode_varint, read_varint

_LENGTH_DELIMITED = 2
_FIXED = {1: 8, 5: 4}


class BrokenMessageError(ValueError):
    """The bytes are not a valid protobuf message."""


def varint(value: int) -> bytes:
    return encode_varint(value)


def field(number: int, value: bytes | str | int) -> bytes:
    """Encode one protobuf field: an integer as a varint, a string or bytes as length-delimited."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    data = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | _LENGTH_DELIMITED) + varint(len(data)) + data


def fields(message: bytes) -> Iterator[tuple[int, bytes | int]]:
    """Decode a protobuf message into pairs of field number and value, in order.

    Raises:
        BrokenMessageError: the message is truncated or uses groups.

    """
    position = 0
    while position < len(message):
        key, position = _read_varint(message, position)
        number, kind = key >> 3, key & 7
        if kind == 0:
            value, position = _read_varint(message, position)
            yield number, value
            continue
        if kind == _LENGTH_DELIMITED:
            size, position = _read_varint(message, position)
        elif kind in _FIXED:
            size = _FIXED[kind]
        else:
            raise BrokenMessageError(f"field {number} has the unknown wire type {kind}")
        if position + size > len(message):
            raise BrokenMessageError(f"field {number} is cut short")
        yield number, message[position : position + size]
        position += size


def _read_varint(message: bytes, position: int) -> tuple[int, int]:
    try:
        return read_varint(message, position)
    except ProtoError:
        raise BrokenMessageError("a number is cut short") from None
