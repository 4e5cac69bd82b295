"""Snappy compression in the block and the framed format, with a limit on decompressed size."""

from typing import Final

import cramjam

STREAM_HEAD: Final = b"\xff\x06\x00\x00sNaPpY"


def compress(data: bytes) -> bytes:
    """Compress data in the block format."""
    return bytes(cramjam.snappy.compress_raw(data))


def compress_stream(data: bytes) -> bytes:
    """Compress data in the framed stream format."""
    return bytes(cramjam.snappy.compress(data))


def decompress(data: bytes, limit: int) -> bytes:
    """Decompress the block or the framed format, detected from the data.

    Raises:
        OverflowError: the output would exceed ``limit`` bytes.
        ValueError: the data is corrupt.

    """
    read = cramjam.snappy.decompress if data.startswith(STREAM_HEAD) else cramjam.snappy.decompress_raw
    try:
        return bytes(read(data, max_output_size=limit))
    except cramjam.OutputLimitExceededError:
        raise OverflowError from None
    except cramjam.DecompressionError as error:
        raise ValueError(str(error)) from error
