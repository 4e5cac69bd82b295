"""Sends a large body in pieces, which the transport asks for as the client reads."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._shared.wire.http.messages import Response
from sextant._systems.kubernetes.apiserver.request import gzipping
from sextant._systems.kubernetes.apiserver.request.context import RequestContext
from sextant._systems.kubernetes.apiserver.request.negotiation import (
    _accepts_gzip,
    _is_encoded,
    _mark_as_gzip,
    compress,
)
from sextant._systems.kubernetes.apiserver.request.transfer import Transfer
from sextant._systems.kubernetes.apiserver.request.user import IN_PROCESS

PIECE_BYTES: Final = 128 * 1024
_COMPRESSED_AT_ONCE_BYTES: Final = 256 * 1024


def may_stream(ctx: RequestContext) -> bool:
    """A caller in this process gets the whole body: it would join the pieces anyway."""
    return not ctx.needs_whole_reply and ctx.request.peer.address != IN_PROCESS


def stream(ctx: RequestContext, reply: Response, pieces: AsyncGenerator[bytes]) -> None:
    """Make ``pieces`` the reply's body, compressed if the client accepts gzip. The request lasts until it is sent."""
    if _accepts_gzip(ctx.request.headers):
        _mark_as_gzip(reply)
        pieces = _compressed(pieces)
    reply.body = ctx.transfer = Transfer(pieces)


def compress_in_slices(ctx: RequestContext, reply: Response) -> None:
    """Like ``compress``, but the large body of a GET is compressed while it is sent."""
    body, request = reply.body, ctx.request
    if not isinstance(body, bytes):
        return
    if len(body) <= _COMPRESSED_AT_ONCE_BYTES or request.method != "GET" or not may_stream(ctx):
        compress(reply, request.headers)
    elif _accepts_gzip(request.headers) and not _is_encoded(reply):
        _mark_as_gzip(reply)
        reply.body = _compressed(_cut(body, TimeSlice(ctx.clock)))


async def _cut(body: bytes, time_slice: TimeSlice) -> AsyncGenerator[bytes]:
    for start in range(0, len(body), PIECE_BYTES):
        await time_slice.next()
        yield body[start : start + PIECE_BYTES]


async def _compressed(pieces: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    compressor = gzipping.compressor()
    async with aclosing(pieces):
        async for piece in pieces:
            if packed := compressor.compress(piece):
                yield packed
    yield compressor.flush()
