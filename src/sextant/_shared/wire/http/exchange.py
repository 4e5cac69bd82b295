"""One request-response exchange on a server's HTTP/1.1 connection."""

import asyncio
from collections.abc import AsyncIterator
from typing import Final, Protocol

from sextant._shared.wire.http import heads, ws
from sextant._shared.wire.http.chunked import LAST_CHUNK, frame
from sextant._shared.wire.http.dispatch import (
    accept_websocket,
    failure_log,
    plain,
    reply_to_failure,
    send_pieces,
    serve_websocket,
)
from sextant._shared.wire.http.h1 import END, End, ProtocolError, RequestHead
from sextant._shared.wire.http.messages import (
    NO_BODY,
    BodyReadError,
    Handler,
    Peer,
    Reply,
    Request,
    RequestBody,
    Response,
    StreamingResponse,
    UpgradeResponse,
    WebSocketResponse,
)
from sextant._shared.wire.http.outbound import SLICE_BYTES, WriteBuffer
from sextant._shared.wire.http.raw import RawConnection
from sextant._shared.wire.http.state import ServerState
from sextant._shared.wire.http.streams import H1BodyStream

_CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
_OWN_FIELDS: Final = frozenset({"connection", "keep-alive", "transfer-encoding", "content-length", "upgrade"})


class ExchangeConnection(Protocol):
    """The connection methods that an exchange needs."""

    state: ServerState
    outbound: WriteBuffer
    peer: Peer
    refusal: Handler | None

    def next_body_event(self) -> bytes | End | None: ...

    def await_body(self) -> None:
        """Resume reading for the request body, and start its timeout."""
        ...

    def exchange_done(self) -> None: ...

    def take_over(self) -> RawConnection: ...

    def abort(self) -> None: ...


class Exchange:
    """One HTTP/1.1 request-response exchange on the server. It runs the handler and writes its response."""

    __slots__ = (
        "_connection",
        "_head",
        "_input",
        "_owes_continue",
        "_since",
        "_status",
        "_stream",
        "body_ended",
        "body_received",
        "is_close_delimited",
        "keep_alive",
        "raw",
        "request",
        "task",
    )

    def __init__(self, carrier: ExchangeConnection, head: RequestHead) -> None:
        path, _, query = head.target.partition("?")
        self._connection = carrier
        self._head = head
        self._input: asyncio.Future[None] | None = None
        self._owes_continue = head.expects_continue and head.has_body
        self._stream: H1BodyStream | None = None
        self._since = carrier.state.clock.monotonic() if carrier.state.observer is not None else 0.0
        self._status = 0
        self.keep_alive = head.keep_alive
        self.body_ended = not head.has_body
        self.body_received = 0
        self.is_close_delimited = False
        """Whether only the end of the connection marks the end of the response, as for an HTTP/1.0 client."""
        self.raw: RawConnection | None = None
        self.task: asyncio.Task[None] | None = None
        body = RequestBody(self.next_piece) if head.has_body else NO_BODY
        self.request = Request(head.method, path, query, head.headers, carrier.peer, body, head.upgrade)

    @property
    def stream(self) -> H1BodyStream | None:
        return self._stream

    @property
    def is_waiting_for_body(self) -> bool:
        return self._input is not None

    def input_arrived(self) -> None:
        if self._input is not None and not self._input.done():
            self._input.set_result(None)

    def input_failed(self, error: BodyReadError) -> None:
        self.keep_alive = False
        if self._input is not None and not self._input.done():
            self._input.set_exception(error)

    def lost(self) -> None:
        """Cancel the handler after the connection is lost.

        A raw upgrade instead ends after reading its buffered data.
        """
        if self._stream is not None:
            self._stream.lost()
        if self.task is not None and self.raw is None:
            self.task.cancel()

    async def run(self) -> None:
        carrier = self._connection
        state = carrier.state
        handler = state.handler if carrier.refusal is None else carrier.refusal
        try:
            try:
                reply = await handler(self.request)
            except (Exception, asyncio.CancelledError) as failure:  # noqa: BLE001 - `_failed` logs it
                reply = reply_to_failure(failure, self._failed)
            if type(reply) is Response and type(reply.body) is bytes:
                self._send_whole(reply, reply.body)
                if carrier.outbound.is_behind:
                    await carrier.outbound.drain()
            else:
                await self._send(reply)
        except asyncio.CancelledError:
            carrier.abort()
            raise
        except Exception as error:  # noqa: BLE001 - logged; it must not reach the loop or the peer
            self._failed("the reply to %s %s could not be sent", error)
            carrier.abort()
        else:
            if self._stream is None:
                carrier.exchange_done()
        finally:
            self.task = None  # it may go on with another request
            if state.observer is not None and self._stream is None:
                self._over()

    def _over(self) -> None:
        self._connection.state.served("HTTP/1.1", self.request, self._status, self._since)

    def _failed(self, message: str, error: BaseException) -> None:
        state = self._connection.state
        state.stats.handler_errors += 1
        failure_log(state.logger, self.request)(message, error)

    async def next_piece(self) -> bytes | None:
        """Return the next chunk of the request body, or None at its end."""
        while not self.body_ended:
            try:
                event = self._connection.next_body_event()
            except ProtocolError as error:
                self.keep_alive = False
                raise BodyReadError(str(error), error.status) from error
            if event is END:
                self.body_ended = True
            elif isinstance(event, bytes):
                self.body_received += len(event)
                return event
            else:
                await self._await_input()
        return None

    async def _await_input(self) -> None:
        if self._owes_continue:
            self._owes_continue = False
            self._connection.outbound.write(_CONTINUE)
            self._connection.outbound.flush()
        self._input = self._connection.state.loop.create_future()
        self._connection.await_body()
        try:
            await self._input
        finally:
            self._input = None

    async def _send(self, reply: Reply) -> None:
        match reply:
            case Response(body=bytes() as body):
                self._send_whole(reply, body)
                await self._connection.outbound.drain()
            case Response():
                assert not isinstance(reply.body, bytes)
                await self._send_pieces(reply, reply.body)
            case StreamingResponse():
                self._start_stream(reply)
            case WebSocketResponse():
                await self._serve_websocket(reply)
            case UpgradeResponse():
                await self._serve_raw(reply)

    def _send_whole(self, reply: Response, body: bytes) -> None:
        status = reply.status
        if status in {408, 413} or (not self.body_ended and self._is_rest_too_large()):
            self.keep_alive = False  # what is left of the request's body is not worth reading
        lines, given = self._lines(status, reply.headers)
        size = len(body)
        if not heads.may_have_body(self.request.method, status):
            if given is not None and not body:
                size = given
            elif status in {204, 304}:
                size = -1
            body = b""
        lines.append(b"content-length: %d\r\n\r\n" % size if size >= 0 else b"\r\n")
        outbound = self._connection.outbound
        if size <= SLICE_BYTES:
            lines.append(body)
            outbound.write(b"".join(lines))
        else:
            outbound.write(b"".join(lines))
            outbound.write(body)
        self._connection.state.mark_dirty(outbound)

    def _is_rest_too_large(self) -> bool:
        """Whether the request announced more unread body than is discarded to reuse the connection."""
        length = int(self._head.headers.get("content-length") or 0)
        return length - self.body_received > self._connection.state.limits.discarded_body_bytes

    async def _send_pieces(self, reply: Response, body: AsyncIterator[bytes]) -> None:
        outbound = self._connection.outbound
        has_body, is_chunked, given = self._begin(reply.status, reply.headers)
        self._connection.state.mark_dirty(outbound)  # the head must not wait for a first piece, which may never come
        if has_body:
            await send_pieces(body, given, self._send_chunk if is_chunked else self._send_piece)
            if is_chunked:
                outbound.write(LAST_CHUNK)
        await outbound.drain()

    async def _send_chunk(self, piece: bytes) -> None:
        await self._send_piece(frame(piece))

    async def _send_piece(self, piece: bytes) -> None:
        self._connection.outbound.write(piece)
        await self._connection.outbound.drain()

    def _start_stream(self, reply: StreamingResponse) -> None:
        carrier = self._connection
        has_body, is_chunked, _ = self._begin(reply.status, reply.headers)
        if not has_body:
            carrier.outbound.flush()
            return
        stream = H1BodyStream(
            carrier.state,
            carrier.outbound,
            is_chunked=is_chunked,
            finish=carrier.exchange_done,
            abort=carrier.abort,
        )
        self._stream = stream
        stream.on_closed(self._over)
        carrier.state.mark_dirty(carrier.outbound)
        reply.start(stream)
        if carrier.state.is_draining:
            stream.close()

    def _begin(self, status: int, headers: list[tuple[str, str]]) -> tuple[bool, bool, int | None]:
        """Queue a streaming response's headers; return whether it has a body, whether it is chunked, and its length."""
        has_body = heads.may_have_body(self.request.method, status)
        has_length = any(name.lower() == "content-length" for name, _ in headers)
        is_chunked = not has_length and not self._head.is_http10
        if has_body and not (has_length or is_chunked):
            self.keep_alive = False
            self.is_close_delimited = True
        lines, given = self._lines(status, headers)
        if given is not None:
            lines.append(b"content-length: %d\r\n" % given)
        elif is_chunked and status not in {204, 304}:
            lines.append(b"transfer-encoding: chunked\r\n")
        lines.append(b"\r\n")
        self._connection.outbound.write(b"".join(lines))
        return has_body, is_chunked, given

    def _lines(self, status: int, headers: list[tuple[str, str]]) -> tuple[list[bytes], int | None]:
        """Encode a response's status line and headers, without Content-Length and the final blank line.

        Returns the lines and the Content-Length that the handler set, if any.
        """
        if status < 200:
            raise ValueError(f"{status} is no status for a reply: return an UpgradeResponse")
        self._status = status
        state = self._connection.state
        lines = [heads.status_line(status)]
        length: int | None = None
        has_date = False
        known = heads.known_lines
        for field in headers:
            line = known.get(field)
            if line is None:
                key = field[0].lower()
                if key == "content-length":
                    length = int(field[1])
                elif key == "connection":
                    self.keep_alive = self.keep_alive and "close" not in field[1].lower()
                if key in _OWN_FIELDS:
                    continue
                if key == "date":
                    has_date = True
                    line = heads.encode_fields((field,))
                else:
                    line = heads.application_line(field)
            lines.append(line)
        if not has_date:
            lines.append(state.date_line())
        if self._owes_continue or state.is_draining:
            self.keep_alive = False  # a peer that was not told to continue may or may not send its body
        if not self.keep_alive:
            lines.append(b"connection: close\r\n")
        elif self._head.is_http10:
            lines.append(b"connection: keep-alive\r\n")
        return lines, length

    async def _serve_websocket(self, reply: WebSocketResponse) -> None:
        fields: list[tuple[str, str]] = []
        refusal: Response | None = None
        try:
            fields = accept_websocket(reply, self.request)
        except ws.HandshakeError as error:
            extra = [("sec-websocket-version", "13")] if error.status == 426 else []
            refusal = plain(error.status, str(error), extra)
        if refusal is not None:
            await self._send(refusal)
            return
        raw = await self._switch(101, fields, reply.patience_seconds)
        if raw is not None:
            await serve_websocket(reply, raw, self._connection.state.limits.websocket_message_bytes, self._failed)

    async def _serve_raw(self, reply: UpgradeResponse) -> None:
        raw = await self._switch(reply.status, list(reply.headers), reply.patience_seconds)
        if raw is None:
            return
        await reply.serve(raw)
        await raw.close()

    async def _switch(
        self, status: int, fields: list[tuple[str, str]], patience_seconds: float
    ) -> RawConnection | None:
        """Send ``status`` with the headers ``fields``, and return the raw connection.

        If that is 101 and the request did not ask for an upgrade, it sends 400 and returns None.
        """
        if status == 101 and not self._head.upgrade:
            await self._send(plain(400, "upgrade request required"))
            return None
        async for _ in self.request.body_stream:
            if self.body_received > self._connection.state.limits.discarded_body_bytes:
                raise ValueError("an upgrade request has too large a body")
        if status == 101 and not any(name.lower() == "connection" for name, _ in fields):
            fields.append(("connection", "Upgrade"))
        self._status = status
        self._connection.outbound.write(heads.reply_head(status, fields))
        self._connection.outbound.flush()
        self.raw = self._connection.take_over()
        self.raw.patience_seconds = patience_seconds
        return self.raw
