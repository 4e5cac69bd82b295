"""Calling a handler and serving what it upgrades to: the same over a socket and within one process."""

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable
from contextlib import aclosing

from sextant.wire.http import ws
from sextant.wire.http.messages import (
    BodyReadError,
    BodyTooLargeError,
    Handler,
    Headers,
    RawStream,
    Reply,
    Request,
    Response,
    TransportError,
    WebSocket,
    WebSocketResponse,
)
from sextant.wire.http.websocket import WebSocketStream

Pairs = Iterable[tuple[str, str]]
Upgrade = Callable[[str, Pairs], Awaitable[tuple[Headers, RawStream]]]


def plain(status: int, text: str, headers: Pairs = ()) -> Response:
    """Make a reply of the transport's own."""
    return Response(status, [("content-type", "text/plain; charset=utf-8"), *headers], f"{text}\n".encode())


async def call(handler: Handler, request: Request, failed: Callable[[str, BaseException], None]) -> Reply:
    """Call ``handler``; whatever it raises becomes a reply."""
    try:
        return await handler(request)
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - `failed` logs it
        return reply_to_failure(error, failed)


def reply_to_failure(error: BaseException, failed: Callable[[str, BaseException], None]) -> Response:
    """Return the reply for what a handler raised, which tells the peer no more than its status.

    Raises:
        CancelledError: the handler's task is being cancelled.

    """
    if isinstance(error, BodyTooLargeError):
        return plain(413, str(error))
    if isinstance(error, BodyReadError):
        return plain(error.status, str(error))
    if isinstance(error, asyncio.CancelledError):
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise error
        failed("the handler of %s %s let a cancellation of its own out", error)
    else:
        failed("the handler of %s %s failed", error)
    return plain(500, "internal error")


def failure_log(logger: logging.Logger, request: Request) -> Callable[[str, BaseException], None]:
    """Return what logs a failure of ``request`` with its traceback."""

    def failed(message: str, error: BaseException) -> None:
        logger.error(message, request.method, request.path, exc_info=error)

    return failed


def accept_websocket(reply: WebSocketResponse, request: Request) -> list[tuple[str, str]]:
    """Return the fields of the 101.

    Raises:
        HandshakeError: the request is no WebSocket handshake.

    """
    token = ws.check_request(request.method, request.headers)
    fields = [*reply.headers, ("upgrade", "websocket"), ("sec-websocket-accept", token)]
    if reply.subprotocol:
        fields.append(("sec-websocket-protocol", reply.subprotocol))
    return fields


async def send_pieces(body: AsyncIterator[bytes], length: int | None, send: Callable[[bytes], Awaitable[None]]) -> None:
    """Hand the pieces of ``body`` to ``send``, and never more than ``length`` bytes if that is known.

    Raises:
        ValueError: the body does not have ``length`` bytes.

    """
    sent = 0
    async with aclosing(closable(body)) as pieces:
        async for piece in pieces:
            sent += len(piece)
            if length is not None and sent > length:
                break
            await send(piece)
    if length is not None and sent != length:
        raise ValueError(f"the body does not have the {length} bytes its Content-Length says")


async def serve_websocket(
    reply: WebSocketResponse, raw: RawStream, message_limit: int, failed: Callable[[str, BaseException], None]
) -> None:
    """Run the server's side of an open WebSocket and close it with the code that fits how ``serve`` ended."""
    core = ws.WebSocketCore(is_client=False, message_limit=message_limit)
    socket = WebSocketStream(raw, core, reply.subprotocol)
    try:
        await reply.serve(socket)
    except asyncio.CancelledError:
        await socket.say_close(1001, "going away")
        raise
    except Exception as error:  # noqa: BLE001 - `failed` logs it, the peer gets the code for it
        failed("the WebSocket of %s %s failed", error)
        await socket.close(1011, "internal error")
    else:
        await socket.close()


async def open_websocket(
    upgrade: Upgrade, subprotocols: Iterable[str], headers: Pairs, message_limit: int
) -> WebSocket:
    """Run the client's side of the opening handshake over ``upgrade``."""
    key = ws.new_key()
    offered = list(subprotocols)
    fields = [
        *headers,
        ("upgrade", "websocket"),
        ("connection", "Upgrade"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", key),
    ]
    if offered:
        fields.append(("sec-websocket-protocol", ", ".join(offered)))
    answer, raw = await upgrade("GET", fields)
    try:
        chosen = ws.check_reply(key, offered, answer)
    except ws.HandshakeError as error:
        await raw.close()
        raise TransportError(f"WebSocket handshake: {error}", sent=True) from error
    return WebSocketStream(raw, ws.WebSocketCore(is_client=True, message_limit=message_limit), chosen)


async def closable(pieces: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """Iterate over ``pieces``; their ``aclose``, where they have one, runs when this iterator is closed."""
    close = getattr(pieces, "aclose", None)
    try:
        async for piece in pieces:
            yield piece
    finally:
        if close is not None:
            await close()
