"""Splits a protobuf scrape response into size-limited chunks, as decoding can take 50 times the input's memory.

Only the callers of earlier releases use this module.
"""

from collections.abc import Iterator
from typing import Final

from sextant.prometheus.textparse.columns import ExpositionError
from sextant.wire.proto.codec import ProtoError, read_varint

WHOLE_BYTES: Final = 2 << 20
"""Maximum bytes decoded at once, and so the size limit of a single metric."""
_PIECE_BYTES: Final = 32 << 10
_FIXED_SIZES: Final = {1: 8, 5: 4}
_VARINT, _SIZED = 0, 2


def messages_in(body: bytes) -> Iterator[tuple[int, memoryview]]:
    """Yield the byte offset and the content of each length-prefixed protobuf message in a scrape response."""
    view, at = memoryview(body), 0
    while at < len(body):
        size, at = _varint(view, at)
        if at + size > len(body):
            raise ExpositionError(f"unexpected EOF: a metric family of {size} bytes, {len(body) - at} left")
        yield at, view[at : at + size]
        at += size


def pieces_of(message: memoryview) -> Iterator[memoryview]:
    """Split a large protobuf message at field boundaries. Each chunk decodes as a message of the same type."""
    start = at = 0
    while len(message) - start > WHOLE_BYTES:
        tag, at = _varint(message, at)
        if tag & 7 in (_VARINT, _SIZED):
            number, at = _varint(message, at)
            at += number if tag & 7 == _SIZED else 0
        else:
            at += _FIXED_SIZES.get(tag & 7, 0)
        if at - start > WHOLE_BYTES:
            raise ExpositionError(f"size limit exceeded: a single metric of more than {WHOLE_BYTES} bytes")
        if at - start >= _PIECE_BYTES:
            yield message[start:at]
            start = at
    yield message[start:]


def _varint(view: memoryview, at: int) -> tuple[int, int]:
    try:
        return read_varint(view, at)
    except ProtoError:
        raise ExpositionError("unexpected EOF in the length of a metric family") from None
