"""The framing of streamed remote read responses: size, checksum, data."""

from collections.abc import Iterator
from typing import Final

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.wire.proto.codec import ProtoError, encode_varint, read_varint

_CHECKSUM_BYTES: Final = 4


class FrameError(ValueError):
    """A stream is damaged, cut off, or has a frame that is too large."""


def frame(data: bytes) -> bytes:
    return encode_varint(len(data)) + checksum(data).to_bytes(_CHECKSUM_BYTES, "big") + data


def frames(stream: bytes, largest: int) -> Iterator[bytes]:
    """Yield the payload of each frame of a streamed remote read response.

    Raises:
        FrameError: the stream is corrupt or truncated, or a frame exceeds ``largest`` bytes.

    """
    at = 0
    while at < len(stream):
        size, at = _size(stream, at)
        if size > largest:
            raise FrameError(f"message size exceeded the limit {largest} bytes; got: {size} bytes")
        begin = at + _CHECKSUM_BYTES
        data = stream[begin : begin + size]
        if len(data) < size or begin > len(stream):
            raise FrameError("unexpected EOF")
        if checksum(data).to_bytes(_CHECKSUM_BYTES, "big") != stream[at:begin]:
            raise FrameError("corrupted frame; checksum mismatch")
        yield data
        at = begin + size


def _size(stream: bytes, at: int) -> tuple[int, int]:
    try:
        return read_varint(stream, at)
    except ProtoError:
        raise FrameError("unexpected EOF") from None
