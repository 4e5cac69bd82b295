"""Snappy compression of remote write and remote read bodies."""

from typing import Final

from cramjam import DecompressionError, snappy

LARGEST_BODY: Final = 32 * 1024 * 1024
"""Maximum body size, both compressed and decompressed."""


class BodyError(ValueError):
    """The body is not valid Snappy data, or is too large."""


def pack(data: bytes) -> bytes:
    return bytes(snappy.compress_raw(data))


def unpack(data: bytes, largest: int = LARGEST_BODY) -> bytes:
    """Decompress a body.

    Raises:
        BodyError: it is corrupt, or would exceed ``largest`` bytes, which is checked before allocating.

    """
    try:
        size = snappy.decompress_raw_len(data)
        if size > largest:
            raise BodyError(f"decoded size exceeds the {largest} bytes limit")
        return bytes(snappy.decompress_raw(data))
    except DecompressionError as error:
        raise BodyError(str(error)) from error
