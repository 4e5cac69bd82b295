"""Watches over WebSocket, one event per message. Upstream counterpart: ``WatchServer.HandleWS``.

Handlers and middlewares see an ordinary streaming response, to which each write is one event. It becomes a WebSocket
only on its way out, so whatever follows or ends a watch needs to know only one kind.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from sextant._shared.wire.http.messages import (
    Reply,
    Request,
    SharedChunk,
    StreamingResponse,
    WebSocket,
    WebSocketResponse,
)
from sextant._shared.wire.limits import Limits
from sextant._systems.kubernetes.apiserver.request.negotiation import PROTOBUF

_TOKEN_PROTOCOL: Final = "base64url.bearer.authorization.k8s.io."  # noqa: S105 - precedes a token
_LENGTH_BYTES: Final = 4
"""The prefix of a protobuf event in an HTTP body. A message needs none."""
_LIMITS: Final = Limits()


def upgrade_watch(request: Request, reply: Reply) -> Reply:
    """Return the reply to a watch as a WebSocket, if the client asked for one and the watch was not refused."""
    if not (isinstance(reply, StreamingResponse) and request.is_websocket):
        return reply
    is_binary = dict(reply.headers).get("content-type", "").startswith(PROTOBUF)

    async def serve(socket: WebSocket) -> None:
        stream = _EventStream(socket, is_binary=is_binary)
        reply.start(stream)
        await stream.run()

    offered = (name for name in request.websocket_protocols if not name.startswith(_TOKEN_PROTOCOL))
    return WebSocketResponse(serve, next(offered, ""), reply.headers)


class _EventStream:
    """A ``BodyStream`` that sends each write as a message. It ends if the client leaves, stalls or falls far behind."""

    def __init__(self, socket: WebSocket, *, is_binary: bool) -> None:
        self.pending = 0
        self.is_closed = False
        self._socket = socket
        self._is_binary = is_binary
        self._events: deque[bytes] = deque()
        self._callbacks: list[Callable[[], None]] = []
        self._has_work, self._drained, self._ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

    def write(self, data: bytes) -> None:
        if self.is_closed or not data:
            return
        if self.pending > _LIMITS.stream_pending_bytes:
            self.abort()
            return
        self._events.append(data)
        self.pending += len(data)
        self._drained.clear()
        self._has_work.set()

    def write_shared(self, chunk: SharedChunk) -> None:
        self.write(chunk.payload)

    async def drain(self) -> None:
        if self.pending:
            await self._drained.wait()

    def close(self) -> None:
        self.is_closed = True
        self._has_work.set()

    def abort(self) -> None:
        self.is_closed = True
        self._events.clear()
        self.pending = 0
        self._drained.set()
        self._ended.set()
        while self._callbacks:
            self._callbacks.pop(0)()

    def on_closed(self, callback: Callable[[], None]) -> None:
        if self._ended.is_set():
            callback()
        else:
            self._callbacks.append(callback)

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                tasks = group.create_task(self._send()), group.create_task(self._ignore_messages())
                await self._ended.wait()
                for task in tasks:
                    task.cancel()
        finally:
            self.abort()

    async def _send(self) -> None:
        while self._events or not self.is_closed:
            if not self._events:
                self._drained.set()
                self._has_work.clear()
                await self._has_work.wait()
                continue
            event = self._events.popleft()
            self.pending -= len(event)
            try:
                async with asyncio.timeout(_LIMITS.stall_seconds):
                    await self._socket.send(event[_LENGTH_BYTES:] if self._is_binary else event.decode())
            except ConnectionError, TimeoutError:
                break
        self._ended.set()

    async def _ignore_messages(self) -> None:
        """Read until the client closes, which also answers its pings."""
        while await self._socket.receive() is not None:
            pass
        self._ended.set()
