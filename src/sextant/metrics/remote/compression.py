"""Bodies of requests, packed with snappy as the specifications want it."""

from typing import Final

from cramjam import DecompressionError, snappy

LARGEST_BODY: Final = 32 * 1024 * 1024
"""Packed and unpacked."""


class BodyError(ValueError):
    """The body is not what its headers say."""


def pack(data: bytes) -> bytes:
    return bytes(snappy.compress_raw(data))


def unpack(data: bytes, largest: int = LARGEST_BODY) -> bytes:
    """Return what was packed.

    Raises:
        BodyError: it is damaged, or has more than ``largest`` bytes; these are never made.

    """
    try:
        size = snappy.decompress_raw_len(data)
        if size > largest:
            raise BodyError(f"decoded size exceeds the {largest} bytes limit")
        return bytes(snappy.decompress_raw(data))
    except DecompressionError as error:
        raise BodyError(str(error)) from error
