"""Calls of the JSON API whose requests go on while they are answered: streamed bodies and WebSockets.

As in etcd, a WebSocket stands for one POST. Its messages make up the body, and each line of the response is a message.
"""

import asyncio
import re
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, suppress
from typing import Final

from sextant._shared.wire.http.dispatch import closable
from sextant._shared.wire.http.messages import (
    BodyTooLargeError,
    Handler,
    Reply,
    Request,
    RequestBody,
    Response,
    SharedChunk,
    StreamingResponse,
    WebSocket,
    WebSocketResponse,
)
from sextant._shared.wire.proto.codec import ProtoError

_BEARER: Final = "Bearer"
_TOKEN: Final = re.compile(rb'["\\{}]')
_NOT_BLANK: Final = re.compile(rb"[^ \t\r\n]")


class ObjectReader:
    """Splits a body into its JSON objects as they arrive, in linear time. Each may have ``limit`` bytes."""

    def __init__(self, body: AsyncIterator[bytes], limit: int) -> None:
        self._body = body
        self._limit = limit
        self._buffer = bytearray()
        self._scanned = 0
        self._depth = 0
        self._is_in_string = False

    async def next(self) -> bytes:
        """Return the next object, not parsed, or ``b""`` at the end of the body.

        Raises:
            ProtoError, BodyTooLargeError, BodyReadError: there is something else, too much, or no connection.

        """
        while not self._scan():
            if len(self._buffer) > self._limit:
                raise BodyTooLargeError(self._limit)
            piece = await anext(self._body, None)
            if piece is None:
                if self._depth:
                    raise ProtoError("invalid JSON: the body ends inside an object")
                return b""
            self._buffer += piece
        if self._scanned > self._limit:
            raise BodyTooLargeError(self._limit)
        found = bytes(self._buffer[: self._scanned])
        del self._buffer[: self._scanned]
        self._scanned = 0
        return found

    def allow_pauses(self) -> None:
        """Lift the server's time limit on the body, once the call is accepted."""
        if isinstance(self._body, RequestBody):
            self._body.is_open_ended = True

    def _scan(self) -> bool:
        """Scan on, and return whether an object ends at ``_scanned``."""
        while found := (_TOKEN if self._depth else _NOT_BLANK).search(self._buffer, self._scanned):
            token = found[0]
            self._scanned = found.end()
            if not self._depth and token != b"{":
                raise ProtoError("invalid JSON: expected an object")
            if token == b"\\":
                self._scanned += 1
            elif token == b'"':
                self._is_in_string = not self._is_in_string
            elif not self._is_in_string:
                self._depth += 1 if token == b"{" else -1
                if not self._depth:
                    return True
        self._scanned = max(self._scanned, len(self._buffer))
        return False


def over_websocket(request: Request, handler: Handler) -> WebSocketResponse:
    """Accept a WebSocket, and serve it with ``handler``. Browsers give their token as the subprotocol after Bearer."""
    headers, offered = request.headers.copy(), request.websocket_protocols
    has_token = len(offered) > 1 and offered[0] == _BEARER
    if has_token:
        headers.set("authorization", offered[1])

    async def serve(socket: WebSocket) -> None:
        pieces: asyncio.Queue[bytes] = asyncio.Queue(1)
        inner = Request("POST", request.path, request.raw_query, headers, request.peer, RequestBody(pieces.get))

        async def answer() -> None:
            with suppress(ConnectionError):  # the client has left
                await _send(socket, await handler(inner))

        async def receive() -> None:
            while (message := await socket.receive()) is not None:
                await pieces.put(message.encode() if isinstance(message, str) else message)

        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(answer()), group.create_task(receive())]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()

    return WebSocketResponse(serve, _BEARER if has_token else "")


async def _send(socket: WebSocket, reply: Reply) -> None:
    if isinstance(reply, StreamingResponse):
        await _SocketBody().send(socket, reply)
        return
    assert isinstance(reply, Response)
    if isinstance(reply.body, bytes):
        await socket.send(reply.body.decode().rstrip())
        return
    async with aclosing(closable(reply.body)) as lines:
        async for line in lines:
            await socket.send(line.decode().rstrip())


class _SocketBody:
    """A ``BodyStream`` that sends each write as a message. Its writers bound the buffer by awaiting ``drain``."""

    def __init__(self) -> None:
        self.pending = 0
        self.is_closed = False
        self._lines: deque[bytes] = deque()
        self._callbacks: list[Callable[[], None]] = []
        self._has_news = asyncio.Event()
        self._is_drained = asyncio.Event()

    async def send(self, socket: WebSocket, reply: StreamingResponse) -> None:
        try:
            reply.start(self)
            while self._lines or not self.is_closed:
                if self._lines:
                    line = self._lines.popleft()
                    await socket.send(line.decode().rstrip())
                    self.pending -= len(line)
                else:
                    self._is_drained.set()
                    self._has_news.clear()
                    await self._has_news.wait()
        finally:
            self.abort()

    def write(self, data: bytes) -> None:
        if not self.is_closed:
            self._lines.append(data)
            self.pending += len(data)
            self._is_drained.clear()
            self._has_news.set()

    def write_shared(self, chunk: SharedChunk) -> None:
        self.write(chunk.payload)

    async def drain(self) -> None:
        await self._is_drained.wait()

    def close(self) -> None:
        self.is_closed = True
        self._has_news.set()
        self._is_drained.set()
        while self._callbacks:
            self._callbacks.pop()()

    def abort(self) -> None:
        self._lines.clear()
        self.close()

    def on_closed(self, callback: Callable[[], None]) -> None:
        if self.is_closed:
            callback()
        else:
            self._callbacks.append(callback)
