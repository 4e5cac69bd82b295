"""Protection against requests that expand hugely when decoded: two bytes on the wire can be a whole span."""

from functools import cache
from typing import Any, Final

from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._shared.wire.proto.codec import ProtoError, decode_varint

TOO_MANY_MESSAGES: Final = "the request has too many messages for its size: send it in parts"
_ALWAYS_ALLOWED: Final = 256 << 20
_ALLOWED_FACTOR: Final = 16
_LARGEST_MESSAGE: Final = 200
_JSON_OBJECT: Final = 200
_BYTES_AT_ONCE: Final = 4096
_VARINT, _DELIMITED = 0, 2
_FIXED_SIZES: Final = {1: 8, 5: 4}
_NO_MESSAGE_TAGS: Final = bytes(byte for byte in range(256) if byte & 7 != _DELIMITED)


def _allowed(data: bytes) -> int:
    return max(_ALWAYS_ALLOWED, _ALLOWED_FACTOR * len(data))


def json_exceeds_decode_limit(data: bytes) -> bool:
    """Whether a JSON request has implausibly many objects for its size."""
    return (data.count(b"{") + data.count(b"[")) * _JSON_OBJECT > _allowed(data)


def exceeds_decode_limit(descriptor: Any, data: bytes) -> bool:
    """Whether the protobuf request ``data`` would take too much memory when decoded as the type ``descriptor``.

    The decoded size is an estimate. Only large, dense requests are inspected.
    """
    room = _allowed(data)
    limit = room // _LARGEST_MESSAGE
    if len(data) // 2 <= limit or len(data.translate(None, _NO_MESSAGE_TAGS)) <= limit:
        return False
    try:
        return _room_left(descriptor, data, 0, len(data), room) < 0
    except ProtoError, RecursionError:
        return False  # the decoder refuses it at the same place, and says why


def _room_left(descriptor: Any, data: bytes, at: int, end: int, room: int) -> int:
    is_long = end - at > _BYTES_AT_ONCE
    size, messages = _shape(descriptor)
    room -= size
    while at < end and room >= 0:
        if is_long:
            checkpoint()
        tag, at = decode_varint(data, at, end)
        if tag & 7 == _DELIMITED:
            length, at = decode_varint(data, at, end)
            if tag >> 3 in messages:
                room = _room_left(messages[tag >> 3], data, at, min(at + length, end), room)
            at += length
        elif tag & 7 == _VARINT:
            _, at = decode_varint(data, at, end)
        else:
            at += _FIXED_SIZES.get(tag & 7, 0)
    return room


@cache
def _shape(descriptor: Any) -> tuple[int, dict[int, Any]]:
    """Return about how many bytes a decoded message takes, and the types of its fields that are messages."""
    size = 32 + 10 * sum(field.containing_oneof is None for field in descriptor.fields)
    return size, {field.number: field.message_type for field in descriptor.fields if field.message_type}
