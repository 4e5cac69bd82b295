"""Message compression: gzip, snappy and zstd. Decompression stops at a size limit, to resist bombs."""

from dataclasses import dataclass
from typing import Any, Final, Protocol

import zstandard
from isal import isal_zlib

from sextant._shared.wire import snappy

GZIP: Final = b"gzip"
SNAPPY: Final = b"snappy"
ZSTD: Final = b"zstd"
ACCEPTED: Final = b"gzip, zstd, identity"
_GZIP_WINDOW: Final = 31
_ISAL: Any = isal_zlib  # its stubs call the error class an instance
_ZSTD_WINDOW: Final = 2**23


class DecompressionError(ValueError):
    """The data is not valid for its declared encoding."""


class Codec(Protocol):
    """A message compression algorithm."""

    def compress(self, data: bytes) -> bytes: ...

    def decompress(self, data: bytes, limit: int) -> bytes:
        """Decompress ``data``.

        Raises:
            OverflowError: the output would exceed ``limit`` bytes; no more than that is produced.
            DecompressionError: ``data`` is corrupt or truncated.

        """
        ...


@dataclass(frozen=True, slots=True)
class _Gzip:
    level: int = 1

    def compress(self, data: bytes) -> bytes:
        return isal_zlib.compress(data, self.level, _GZIP_WINDOW)

    def decompress(self, data: bytes, limit: int) -> bytes:
        if not data.startswith(b"\x1f\x8b"):
            raise DecompressionError("Error -3 while decompressing data: incorrect header check")
        inflater = isal_zlib.decompressobj(_GZIP_WINDOW)
        try:
            plain = inflater.decompress(data, limit + 1)
        except _ISAL.error as error:
            raise DecompressionError(str(error)) from error
        if len(plain) > limit:
            raise OverflowError
        if not inflater.eof or inflater.unused_data:
            raise DecompressionError("incomplete, or more than one")
        return plain


@dataclass(frozen=True, slots=True)
class _Zstd:
    level: int = 1

    def compress(self, data: bytes) -> bytes:
        return zstandard.ZstdCompressor(level=self.level).compress(data)

    def decompress(self, data: bytes, limit: int) -> bytes:
        try:
            if zstandard.frame_content_size(data) > limit:
                raise OverflowError
            return zstandard.ZstdDecompressor().decompress(data, max_output_size=limit, allow_extra_data=False)
        except zstandard.ZstdError as error:
            if _is_larger(data, limit):
                raise OverflowError from None
            raise DecompressionError(str(error)) from error


@dataclass(frozen=True, slots=True)
class _Snappy:
    def compress(self, data: bytes) -> bytes:
        return snappy.compress_stream(data)

    def decompress(self, data: bytes, limit: int) -> bytes:
        try:
            return snappy.decompress(data, limit)
        except ValueError as error:
            raise DecompressionError(str(error)) from error


def _is_larger(data: bytes, limit: int) -> bool:
    """Whether a zstd frame without a declared content size decompresses to more than ``limit`` bytes."""
    try:
        with zstandard.ZstdDecompressor(max_window_size=_ZSTD_WINDOW).stream_reader(data) as reader:
            return len(reader.read(limit + 1)) > limit
    except zstandard.ZstdError:
        return False


_CODECS: Final[dict[bytes, Codec]] = {GZIP: _Gzip(), SNAPPY: _Snappy(), ZSTD: _Zstd()}


def codec(encoding: bytes) -> Codec | None:
    """Return the compression codec for a ``grpc-encoding`` name; None for ``identity`` and unknown names."""
    return _CODECS.get(encoding)


def is_known(encoding: bytes) -> bool:
    return encoding in _CODECS or encoding in {b"", b"identity"}


def chosen(wanted: bytes, accepted: bytes) -> bytes:
    """Return the compression name ``wanted`` if it is in the peer's comma-separated list ``accepted``, else ``b""``."""
    return wanted if wanted and wanted in [name.strip() for name in accepted.split(b",")] else b""
