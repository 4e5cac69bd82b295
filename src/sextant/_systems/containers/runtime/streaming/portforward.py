"""Port-forward over SPDY, raw or tunnelled in a WebSocket. Each forwarded connection uses a data and an error stream.

Each data stream becomes one connection into the pod, made by the runtime inside the pod's network namespace. Upstream
counterpart: kubelet's ``portforward`` handlers.
"""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Awaitable, Callable

from sextant._shared.cri.spdy_transports import SpdyTransport
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.spdy import (
    DataReceived,
    Event,
    GoneAway,
    SpdyError,
    SpdyServer,
    StreamOpened,
    StreamReset,
)

MAX_PENDING = 256

logger = logging.getLogger("sextant.runtime.streaming")


class SpdyForwarder:
    """A port-forward session that multiplexes many connections over one SPDY connection."""

    def __init__(self, dial: Callable[[int], Awaitable[socket.socket]], sandbox_id: str) -> None:
        self._dial = dial
        self._sandbox_id = sandbox_id
        self._spdy = SpdyServer()
        self._errors: dict[str, int] = {}
        self._inbox: dict[int, asyncio.Queue[bytes]] = {}
        self._tasks = TaskSet(lambda error: logger.error("a forwarded connection failed", exc_info=error))
        self._sending = asyncio.Lock()

    async def run(self, carrier: SpdyTransport) -> None:
        """Serve until the client disconnects."""
        try:
            while data := await carrier.receive():
                for event in self._spdy.receive(data):
                    await self._on_event(event, carrier)
                await self._flush(carrier)
        except SpdyError as error:
            logger.info("port-forward ends: %s", error)
        finally:
            await self._tasks.cancel()
            await carrier.close()

    async def _flush(self, carrier: SpdyTransport) -> None:
        async with self._sending:
            if data := self._spdy.take():
                await carrier.send(data)

    async def _on_event(self, event: Event, carrier: SpdyTransport) -> None:
        match event:
            case StreamOpened(stream, headers):
                self._spdy.reply(stream)
                self._open(stream, headers, carrier)
            case DataReceived(stream, data, is_ended) if stream in self._inbox:
                if data:
                    await self._inbox[stream].put(data)
                if is_ended and stream in self._inbox:
                    await self._inbox[stream].put(b"")
            case StreamReset(stream) if stream in self._inbox:
                await self._inbox[stream].put(b"")
            case GoneAway():
                await carrier.close()

    def _open(self, stream: int, headers: dict[str, str], carrier: SpdyTransport) -> None:
        """Handle a new SPDY stream.

        A connection's error stream arrives first, and its data stream starts forwarding.
        """
        request = headers.get("requestid", "")
        if headers.get("streamtype") == "error":
            self._errors[request] = stream
            return
        port = headers.get("port", "")
        self._inbox[stream] = asyncio.Queue(MAX_PENDING)
        self._tasks.spawn(self._connect(stream, self._errors.pop(request, 0), port, carrier), name=f"port {port}")

    async def _connect(self, stream: int, error_stream: int, port: str, carrier: SpdyTransport) -> None:
        """Forward one connection into the pod, reporting failures on the error stream."""
        try:
            await self._forward(stream, int(port), carrier)
        except (TransportError, OSError, ValueError, OverflowError) as error:
            text = f"error forwarding port {port} to pod {self._sandbox_id}: {error}"
            self._spdy.send(error_stream, text.encode())
        self._spdy.send(stream, b"", end=True)
        if error_stream:
            self._spdy.send(error_stream, b"", end=True)
        unread = self._inbox.pop(stream)
        while not unread.empty():  # the reader of all streams may be waiting for room here
            unread.get_nowait()
        self._spdy.forget(stream)
        self._spdy.forget(error_stream)
        await self._flush(carrier)

    async def _forward(self, stream: int, port: int, carrier: SpdyTransport) -> None:
        with await self._dial(port) as connection:
            sender = self._tasks.create(self._send_in(stream, connection), name=f"into port {port}")
            try:
                with contextlib.suppress(ConnectionResetError):
                    while data := await asyncio.get_running_loop().sock_recv(connection, 65536):
                        self._spdy.send(stream, data)
                        await self._flush(carrier)
            finally:
                sender.cancel()
                await asyncio.wait([sender])

    async def _send_in(self, stream: int, connection: socket.socket) -> None:
        with contextlib.suppress(OSError):  # the pod has hung up, which the reader of this connection learns too
            while data := await self._inbox[stream].get():
                await asyncio.get_running_loop().sock_sendall(connection, data)
            connection.shutdown(socket.SHUT_WR)
