"""Reads an archive in any of the compressions that Docker accepts, in bounded memory."""

import bz2
import itertools
import lzma
import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import IO

from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.runtime.unpack.stream import PIECE_BYTES, decompress

_BZIP2_MAGIC = re.compile(rb"BZh[1-9]1AY&SY")
_XZ_MAGIC = b"\xfd7zXZ\0"
_XZ_MEMORY_BYTES = 1 << 28
type _Decompressor = bz2.BZ2Decompressor | lzma.LZMADecompressor


def decompressed(file: IO[bytes]) -> Iterator[bytes]:
    """Return the pieces of a buffered file that is plain, or compressed with gzip, zstd, bzip2 or xz."""
    first = file.read(PIECE_BYTES)
    pieces = itertools.chain([first], iter(partial(file.read, PIECE_BYTES), b""))
    if _BZIP2_MAGIC.match(first):
        return _decompress_streams(pieces, bz2.BZ2Decompressor)
    if first.startswith(_XZ_MAGIC):
        return _decompress_streams(pieces, partial(lzma.LZMADecompressor, memlimit=_XZ_MEMORY_BYTES))
    return decompress(pieces)


def _decompress_streams(pieces: Iterator[bytes], create: Callable[[], _Decompressor]) -> Iterator[bytes]:
    """Decompress streams that follow each other, as parallel compressors write them."""
    stream = None
    try:
        for piece in pieces:
            data = piece if stream else piece.lstrip(b"\0")
            while data or (stream and not stream.needs_input):
                stream = stream or create()
                yield stream.decompress(data, PIECE_BYTES)
                data = stream.unused_data.lstrip(b"\0")
                if stream.eof:
                    stream = None
    except (OSError, lzma.LZMAError) as error:
        raise DockerError(f"cannot decompress the archive: {error}") from error
    if stream:
        raise DockerError("cannot decompress the archive: unexpected EOF")
