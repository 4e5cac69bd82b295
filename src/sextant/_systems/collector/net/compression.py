"""Compression of HTTP request bodies, and decompression with a size limit."""

import asyncio
from collections.abc import Callable
from io import BytesIO
from typing import Any, Final

import cramjam
import zstandard
from isal import igzip, isal_zlib

from sextant._shared.wire import snappy
from sextant._shared.wire.grpc.compression import DecompressionError, codec

ENCODINGS: Final = ("", "gzip", "zstd", "zlib", "snappy", "deflate", "lz4", "x-snappy-framed")
_ISAL: Any = isal_zlib  # its stubs call the error class an instance
_ZLIB_WINDOW: Final = 15
_COMPRESSED_AT_ONCE: Final = 1 << 20


class TooLargeError(ValueError):
    """A body exceeds the size limit when decompressed."""


def compress(encoding: str, data: bytes, level: int = 0) -> bytes:
    """Compress a body. Level 0 selects each encoding's fast setting."""
    if encoding == "gzip":
        return isal_zlib.compress(data, min(max(level, 1), 3), 31)
    if encoding in ("zlib", "deflate"):
        return isal_zlib.compress(data, min(max(level, 1), 3), _ZLIB_WINDOW)
    if encoding == "zstd":
        return zstandard.ZstdCompressor(level=level or 1).compress(data)
    if encoding == "snappy":
        return snappy.compress(data)
    if encoding == "x-snappy-framed":
        return snappy.compress_stream(data)
    if encoding == "lz4":
        return bytes(cramjam.lz4.compress(data))
    return data


async def compress_off_loop(encoding: str, data: bytes, level: int = 0) -> bytes:
    """Like ``compress``, but a large body goes to a thread, where the libraries release the GIL."""
    if len(data) <= _COMPRESSED_AT_ONCE:
        return compress(encoding, data, level)
    return await asyncio.to_thread(compress, encoding, data, level)


def decompress(encoding: str, data: bytes, limit: int) -> bytes:
    """Decompress a body.

    Raises:
        TooLargeError: it exceeds ``limit`` bytes; decompression stops at about that size.
        ValueError: it is corrupt, or the encoding is unknown.

    """
    unpack = _UNPACKERS.get(encoding)
    if unpack is None:
        raise ValueError(f"unsupported Content-Encoding: {encoding}")
    try:
        return unpack(data, limit)
    except OverflowError:
        raise TooLargeError("http: request body too large") from None
    except DecompressionError as error:
        raise ValueError(f"{encoding}: {error}") from error


def _inflate(data: bytes, limit: int) -> bytes:
    inflater = isal_zlib.decompressobj(_ZLIB_WINDOW)
    try:
        plain = inflater.decompress(data, limit + 1)
    except _ISAL.error as error:
        raise DecompressionError(str(error)) from error
    if len(plain) > limit:
        raise OverflowError
    if not inflater.eof:
        raise DecompressionError("unexpected EOF")
    return plain


def _gunzip(data: bytes, limit: int) -> bytes:
    """Decompress gzip. Several members, which Go reads and Fluentd writes, take the slower way."""
    try:
        return _of_grpc(b"gzip")(data, limit)
    except DecompressionError as first:
        try:
            with igzip.GzipFile(fileobj=BytesIO(data)) as members:  # type: ignore[no-untyped-call]
                plain: bytes = members.read(limit + 1)
        except OSError, EOFError, _ISAL.error:
            raise first from None
        if not plain:
            raise
    if len(plain) > limit:
        raise OverflowError
    return plain


def _lz4(data: bytes, limit: int) -> bytes:
    try:
        return bytes(cramjam.lz4.decompress(data, max_output_size=limit))
    except cramjam.OutputLimitExceededError:
        raise OverflowError from None
    except (cramjam.DecompressionError, OSError) as error:
        raise DecompressionError(str(error)) from error


def _of_grpc(name: bytes) -> Callable[[bytes, int], bytes]:
    found = codec(name)
    assert found is not None
    return found.decompress


_UNPACKERS: Final[dict[str, Callable[[bytes, int], bytes]]] = {
    "gzip": _gunzip,
    "zstd": _of_grpc(b"zstd"),
    "zlib": _inflate,
    "deflate": _inflate,
    "snappy": snappy.decompress,
    "x-snappy-framed": snappy.decompress,
    "lz4": _lz4,
}
