"""Decompression of response bodies, with a limit on the decompressed size."""

from collections.abc import Iterator
from io import BytesIO
from typing import Final, cast

from isal import isal_zlib

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.promlib.httpclient.errors import BodyTooLargeError, RequestError

STEP_BYTES: Final = 256 * 1024
_INPUT_BYTES: Final = 32 * 1024
_STEPS_AT_ONCE: Final = 16
"""Decompression steps between yields to the event loop."""
_GZIP: Final = 31
_DAMAGE: Final = cast("type[Exception]", isal_zlib.error)


async def unpacked(body: bytes, encoding: str, largest: int, clock: Clock) -> bytes:
    """Decompress a response body according to its ``Content-Encoding``: gzip, identity or none.

    Raises:
        BodyTooLargeError: the result exceeds ``largest`` bytes.
        RequestError: the body is corrupt, or uses an encoding that was not requested.

    """
    if encoding in {"", "identity"}:
        if len(body) > largest:
            raise BodyTooLargeError("body size limit exceeded")
        return body
    if encoding != "gzip":
        raise RequestError(f'unsupported Content-Encoding "{encoding}"')
    pieces: list[bytes] = []
    size = 0
    try:
        for step, piece in enumerate(_inflated(body), 1):
            size += len(piece)
            if size > largest:
                raise BodyTooLargeError("body size limit exceeded")
            if piece:
                pieces.append(piece)
            if step % _STEPS_AT_ONCE == 0:
                await TimeSlice(clock).wait()
    except _DAMAGE as error:
        raise RequestError(f"gzip: {error}") from error
    return b"".join(pieces)


def _inflated(body: bytes) -> Iterator[bytes]:
    """Yield the content of all gzip members. Each step has bounded input and output, and so takes bounded time."""
    source, rest = BytesIO(body), b""
    while rest or source.tell() < len(body):
        unpacker = isal_zlib.decompressobj(_GZIP)
        while not unpacker.eof:
            given = rest or source.read(_INPUT_BYTES)
            piece = unpacker.decompress(given, STEP_BYTES)
            if not (given or piece or unpacker.eof):
                raise RequestError("unexpected end of gzip data")
            rest = unpacker.unconsumed_tail
            yield piece
        rest = unpacker.unused_data
