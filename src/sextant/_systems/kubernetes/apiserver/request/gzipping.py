"""Compresses replies with gzip, at the quickest level.

ISA-L is several times as fast as zlib. ``sextant-client`` does not install it, so an extension API server may use zlib.
"""

from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    import zlib
else:
    try:
        from isal import isal_zlib as zlib
    except ModuleNotFoundError:
        import zlib

_LEVEL: Final = 1
_GZIP_CONTAINER: Final = 16 + zlib.MAX_WBITS


class Compressor(Protocol):
    def compress(self, data: bytes, /) -> bytes: ...

    def flush(self) -> bytes: ...


def compress(body: bytes) -> bytes:
    return zlib.compress(body, _LEVEL, _GZIP_CONTAINER)


def compressor() -> Compressor:
    return zlib.compressobj(_LEVEL, wbits=_GZIP_CONTAINER)
