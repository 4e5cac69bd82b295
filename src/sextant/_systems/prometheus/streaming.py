"""Large replies, which are encoded on the event loop in time slices, and only as fast as the client reads them.

The storage is read before that, in a thread, since it may wait for the disk or for a remote storage. An encoder is an
iterator of byte strings that does little work for each, and yields an empty one when it has nothing to send yet. If it
raises, the server breaks off the reply, so that the client cannot take it for complete.
"""

from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Final

from sextant._shared.foundation.concurrency.timeslices import TimeSlice

PIECE_BYTES: Final = 64 * 1024


async def body_of(encoder: Iterable[bytes]) -> bytes | AsyncIterator[bytes]:
    """Return the body of a reply: whole if it is less than one piece, and otherwise a stream."""
    parts, time_slice = iter(encoder), TimeSlice()
    first = await _next_piece(parts, time_slice)
    return first if len(first) < PIECE_BYTES else _pieces(first, parts, time_slice)


def stream_of(encoder: Iterable[bytes]) -> AsyncIterator[bytes]:
    return _pieces(b"", iter(encoder), TimeSlice())


async def _pieces(first: bytes, parts: Iterator[bytes], time_slice: TimeSlice) -> AsyncIterator[bytes]:
    if first:
        yield first
    while piece := await _next_piece(parts, time_slice):
        yield piece


async def _next_piece(parts: Iterator[bytes], time_slice: TimeSlice) -> bytes:
    await time_slice.next()
    gathered, size = [], 0
    for part in parts:
        gathered.append(part)
        size += len(part)
        if time_slice.is_used_up():
            await time_slice.wait()
        if size >= PIECE_BYTES:
            break
    return b"".join(gathered)
