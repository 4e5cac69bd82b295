"""The in-process transport, which calls a handler directly instead of using a socket."""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from dataclasses import dataclass
from typing import Protocol

from sextant._shared.wire.http import heads, ws
from sextant._shared.wire.http.dispatch import (
    accept_websocket,
    call,
    closable,
    failure_log,
    open_websocket,
    plain,
    serve_websocket,
)
from sextant._shared.wire.http.memory import MemoryBodyStream, MemoryRawStream, raw_pair
from sextant._shared.wire.http.messages import (
    ClientResponse,
    ClientStream,
    Handler,
    Headers,
    Peer,
    RawStream,
    Reply,
    Request,
    StreamingResponse,
    TransportError,
    UpgradeRefusedError,
    UpgradeResponse,
    WebSocket,
    WebSocketResponse,
)
from sextant._shared.wire.limits import Limits

_PEER = Peer("in-process")

type Pairs = Iterable[tuple[str, str]]


class _Source(Protocol):
    """The source of the body chunks of an in-process response."""

    async def read(self) -> bytes: ...

    async def close(self) -> None: ...


class _Whole:
    """A response body that is already complete."""

    def __init__(self, body: bytes) -> None:
        self._body = body

    async def read(self) -> bytes:
        body, self._body = self._body, b""
        return body

    async def close(self) -> None:
        self._body = b""


class _Pieces:
    """A response body produced lazily by an iterator.

    Each piece is produced in its own task, so a reader that times out can resume, as with a socket.
    """

    def __init__(self, body: AsyncIterator[bytes], failed: Callable[[str, BaseException], None]) -> None:
        self._body = closable(body)
        self._failed = failed
        self._next: asyncio.Task[bytes] | None = None

    async def read(self) -> bytes:
        if self._next is None:
            self._next = asyncio.get_running_loop().create_task(self._make())
        await asyncio.wait([self._next])
        done, self._next = self._next, None
        return done.result()

    async def close(self) -> None:
        if self._next is not None:
            self._next.cancel()
            await asyncio.wait([self._next])
        await self._body.aclose()

    async def _make(self) -> bytes:
        try:
            async for piece in self._body:
                if piece:
                    return piece
        except Exception as error:
            self._failed("the reply's body failed for %s %s", error)
            raise TransportError("the reply was cut short", sent=True) from error
        return b""


class _Streamed:
    """A streaming response body that the handler writes through callbacks."""

    def __init__(self, stream: MemoryBodyStream) -> None:
        self._stream = stream

    async def read(self) -> bytes:
        return await self._stream.read()

    async def close(self) -> None:
        self._stream.end()


@dataclass(slots=True)
class _MemoryReply:
    """A ``messages.ClientStream`` over a handler's reply."""

    status: int
    headers: Headers
    source: _Source

    async def read(self) -> bytes:
        return await self.source.read()

    async def close(self) -> None:
        await self.source.close()

    async def whole(self) -> ClientResponse:
        pieces = []
        try:
            while piece := await self.read():
                pieces.append(piece)
        finally:
            await self.close()
        return ClientResponse(self.status, self.headers, b"".join(pieces))


class InProcessTransport:
    """An HTTP client transport that calls ``handler`` directly, without a socket, as if ``peer`` had sent the request.

    The handler runs in the caller's task and is cancelled with it. An upgraded connection is served by a task of the
    transport, which ``close`` cancels. Headers are validated as over a socket; bodies are passed unchanged.
    """

    def __init__(
        self, handler: Handler, peer: Peer = _PEER, *, limits: Limits | None = None, headers: Pairs = ()
    ) -> None:
        self._handler = handler
        self._peer = peer
        self._limits = limits or Limits()
        self._headers = list(headers)
        self._logger = logging.getLogger("sextant.wire.http")
        self._tasks: set[asyncio.Task[None]] = set()
        self._streams: set[MemoryBodyStream] = set()
        self._is_closed = False

    async def request(
        self,
        method: str,
        target: str,
        *,
        headers: Pairs = (),
        body: bytes = b"",
        timeout_seconds: float | None = None,
    ) -> ClientResponse:
        async with asyncio.timeout(timeout_seconds):
            request = self._request(method, target, headers, body)
            return await self._answer(request, await self._call(request)).whole()

    async def stream(
        self,
        method: str,
        target: str,
        *,
        headers: Pairs = (),
        body: bytes = b"",
        timeout_seconds: float | None = None,
    ) -> ClientStream:
        async with asyncio.timeout(timeout_seconds):
            request = self._request(method, target, headers, body)
            reply = await self._call(request)
        return self._answer(request, reply)

    async def websocket(self, target: str, *, subprotocols: Iterable[str] = (), headers: Pairs = ()) -> WebSocket:
        def upgrade(method: str, fields: Pairs) -> Awaitable[tuple[Headers, RawStream]]:
            return self.upgrade(method, target, headers=fields)

        return await open_websocket(upgrade, subprotocols, headers, self._limits.websocket_message_bytes)

    async def upgrade(self, method: str, target: str, *, headers: Pairs = ()) -> tuple[Headers, RawStream]:
        request = self._request(method, target, headers, b"")
        request.can_take_over = True
        if "connection" not in request.headers:
            request.headers.add("connection", "Upgrade")
        reply = await self._call(request)
        ours, theirs = raw_pair()
        match reply:
            case WebSocketResponse():
                try:
                    fields = accept_websocket(reply, request)
                except ws.HandshakeError as error:
                    refusal = plain(error.status, str(error))
                    raise UpgradeRefusedError(await self._answer(request, refusal).whole()) from error
                self._spawn(self._serve_websocket(reply, theirs, request), request)
            case UpgradeResponse():
                fields = list(reply.headers)
                self._spawn(self._serve_raw(reply, theirs, request), request)
            case _:
                raise UpgradeRefusedError(await self._answer(request, reply).whole())
        return Headers(fields), ours

    async def close(self) -> None:
        """Cancel the tasks that serve upgraded connections, and abort open streams."""
        self._is_closed = True
        for stream in list(self._streams):
            stream.abort()
        for task in list(self._tasks):
            task.cancel()
        if self._tasks:
            await asyncio.wait(list(self._tasks))

    def _request(self, method: str, target: str, headers: Pairs, body: bytes) -> Request:
        if self._is_closed:
            raise TransportError("the transport is closed", sent=False)
        fields = Headers([*self._headers, *headers])
        heads.request_head(method, target, fields)  # refuses what could not be sent over a socket
        if "host" not in fields:
            fields.add("host", "in-process")
        if body or method in {"POST", "PUT", "PATCH"}:
            fields.set("content-length", str(len(body)))
        path, _, query = target.partition("?")
        can_take_over = "upgrade" in fields and "upgrade" in fields.get("connection").lower()
        return Request(method, path, query, fields, self._peer, _once(body), can_take_over)

    async def _call(self, request: Request) -> Reply:
        return await call(self._handler, request, failure_log(self._logger, request))

    def _answer(self, request: Request, reply: Reply) -> _MemoryReply:
        """Convert a handler's response to a client response. An unrequested upgrade gets 400, as over a socket."""
        if isinstance(reply, WebSocketResponse | UpgradeResponse):
            reply = plain(400, "upgrade request required")
        headers = Headers(reply.headers)
        headers.remove("transfer-encoding")
        has_body = heads.may_have_body(request.method, reply.status)
        if isinstance(reply, StreamingResponse):
            return _MemoryReply(reply.status, headers, self._start(reply) if has_body else _Whole(b""))
        body = reply.body
        if isinstance(body, bytes):
            if reply.status not in {204, 304} and (body or has_body or "content-length" not in headers):
                headers.set("content-length", str(len(body)))
            return _MemoryReply(reply.status, headers, _Whole(body if has_body else b""))
        failed = failure_log(self._logger, request)
        return _MemoryReply(reply.status, headers, _Pieces(body, failed) if has_body else _Whole(b""))

    def _start(self, reply: StreamingResponse) -> _Source:
        stream = MemoryBodyStream(self._limits.stream_pending_bytes, self._logger)
        self._streams.add(stream)
        stream.on_closed(lambda: self._streams.discard(stream))
        try:
            reply.start(stream)
        except Exception:
            self._logger.exception("a streaming reply could not start")
            stream.abort()
        return _Streamed(stream)

    def _spawn(self, coro: Coroutine[None, None, None], request: Request) -> None:
        task = asyncio.get_running_loop().create_task(coro, name=f"in-process {request.method} {request.path}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve_websocket(self, reply: WebSocketResponse, raw: MemoryRawStream, request: Request) -> None:
        try:
            await serve_websocket(reply, raw, self._limits.websocket_message_bytes, failure_log(self._logger, request))
        finally:
            await raw.close()

    async def _serve_raw(self, reply: UpgradeResponse, raw: MemoryRawStream, request: Request) -> None:
        try:
            await reply.serve(raw)
        except Exception as error:  # noqa: BLE001 - logged; the peer sees the end of the stream
            failure_log(self._logger, request)("the upgraded connection of %s %s failed", error)
        finally:
            await raw.close()


async def _once(body: bytes) -> AsyncIterator[bytes]:
    if body:
        yield body
