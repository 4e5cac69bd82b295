"""Adapters that serve client, server and bidirectional streaming calls with coroutines and async generators."""

from collections.abc import AsyncIterator, Awaitable, Callable

from sextant._shared.wire.grpc.calls import AsyncCall
from sextant._shared.wire.grpc.framing import GrpcError, Status


async def serve_unary_stream(handler: Callable[[bytes, AsyncCall], AsyncIterator[bytes]], call: AsyncCall) -> None:
    await _send_all(call, handler(await _only_message(call), call))


async def serve_stream_unary(handler: Callable[[AsyncCall], Awaitable[bytes]], call: AsyncCall) -> None:
    call.send(await handler(call))
    call.finish()


async def serve_stream_stream(handler: Callable[[AsyncCall], AsyncIterator[bytes]], call: AsyncCall) -> None:
    await _send_all(call, handler(call))


async def _only_message(call: AsyncCall) -> bytes:
    message = await call.receive()
    if message is None or await call.receive() is not None:
        raise GrpcError(Status.INTERNAL, "want exactly one request message")
    return message


async def _send_all(call: AsyncCall, replies: AsyncIterator[bytes]) -> None:
    try:
        async for reply in replies:
            await call.write(reply)
    finally:
        close = getattr(replies, "aclose", None)
        if close is not None:
            await close()
    call.finish()
