"""Port-forward over SPDY streams, raw or tunnelled in a WebSocket: a pair of streams per connection of the user.

Each data stream becomes one connection into the pod, made by the runtime inside the pod's network namespace.
Upstream counterpart: kubelet's ``portforward`` handlers.
"""

import asyncio
import logging
from typing import Protocol
from urllib.parse import urlsplit

from sextant.foundation.tasks import TaskSet
from sextant.node.cri import CRIClient, CRIError
from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import RawStream, TransportError, UpgradeRefusedError, WebSocket
from sextant.wire.http.spdy import DataReceived, Event, GoneAway, SpdyError, SpdyServer, StreamOpened, StreamReset

PORT_FORWARD_PROTOCOLS = (
    "SPDY/3.1+portforward.k8s.io",
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "portforward.k8s.io",
)
MAX_PENDING = 256

logger = logging.getLogger("sextant.node.portforward")


class Carrier(Protocol):
    """What carries the SPDY bytes."""

    async def receive(self) -> bytes:
        """The next bytes, ``b""`` at the end."""
        ...

    async def send(self, data: bytes) -> None: ...

    async def close(self) -> None: ...


class WebSocketCarrier:
    """SPDY bytes in binary WebSocket messages."""

    def __init__(self, socket: WebSocket) -> None:
        self._socket = socket

    async def receive(self) -> bytes:
        # kubectl sends the parts of a frame as messages of their own, empty ones too: those are not the end.
        while (message := await self._socket.receive()) is not None:
            if isinstance(message, bytes) and message:
                return message
        return b""

    async def send(self, data: bytes) -> None:
        await self._socket.send(data)

    async def close(self) -> None:
        await self._socket.close()


class RawCarrier:
    """SPDY bytes on the upgraded connection itself."""

    def __init__(self, stream: RawStream) -> None:
        self._stream = stream

    async def receive(self) -> bytes:
        return await self._stream.read()

    async def send(self, data: bytes) -> None:
        await self._stream.write(data)

    async def close(self) -> None:
        await self._stream.close()


class SpdyForwarder:
    """One client's connection, any number of forwarded connections."""

    def __init__(self, cri: CRIClient, sandbox_id: str) -> None:
        self._cri = cri
        self._sandbox_id = sandbox_id
        self._spdy = SpdyServer()
        self._errors: dict[str, int] = {}
        self._inbox: dict[int, asyncio.Queue[bytes]] = {}
        self._tasks = TaskSet(lambda error: logger.error("a forwarded connection failed", exc_info=error))
        self._sending = asyncio.Lock()

    async def run(self, carrier: Carrier) -> None:
        """Serve until the client goes."""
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

    async def _flush(self, carrier: Carrier) -> None:
        async with self._sending:
            if data := self._spdy.take():
                await carrier.send(data)

    async def _on_event(self, event: Event, carrier: Carrier) -> None:
        match event:
            case StreamOpened(stream, headers):
                self._spdy.reply(stream)
                self._open(stream, headers, carrier)
            case DataReceived(stream, data, is_ended) if stream in self._inbox:
                if data:
                    await self._inbox[stream].put(data)
                if is_ended:
                    await self._inbox[stream].put(b"")
            case StreamReset(stream) if stream in self._inbox:
                await self._inbox[stream].put(b"")
            case GoneAway():
                await carrier.close()

    def _open(self, stream: int, headers: dict[str, str], carrier: Carrier) -> None:
        """The error stream of a connection comes first; its data stream starts the connection."""
        request = headers.get("requestid", "")
        if headers.get("streamtype") == "error":
            self._errors[request] = stream
            return
        port = headers.get("port", "")
        self._inbox[stream] = asyncio.Queue(MAX_PENDING)
        self._tasks.spawn(self._connect(stream, self._errors.pop(request, 0), port, carrier), name=f"port {port}")

    async def _connect(self, stream: int, error_stream: int, port: str, carrier: Carrier) -> None:
        """One connection into the pod, from its start to its end; what goes wrong is told on the error stream."""
        try:
            await self._forward(stream, int(port), carrier)
        except (CRIError, TransportError, UpgradeRefusedError, OSError, ValueError) as error:
            text = f"error forwarding port {port} to pod {self._sandbox_id}: {error}"
            self._spdy.send(error_stream, text.encode())
        self._spdy.send(stream, b"", end=True)
        if error_stream:
            self._spdy.send(error_stream, b"", end=True)
        self._inbox.pop(stream, None)
        self._spdy.forget(stream)
        self._spdy.forget(error_stream)
        await self._flush(carrier)

    async def _forward(self, stream: int, port: int, carrier: Carrier) -> None:
        url = await self._cri.streaming_url("PortForward", {"podSandboxId": self._sandbox_id, "port": [port]})
        parts = urlsplit(url)
        client = HttpClient(f"{parts.scheme}://{parts.netloc}")
        try:
            target = f"{parts.path}?{parts.query}" if parts.query else parts.path
            socket = await client.websocket(target, subprotocols=["v4.channel.k8s.io"])
            sender = asyncio.ensure_future(self._send_in(stream, socket))
            try:
                await self._send_back(stream, socket, carrier)
            finally:
                sender.cancel()
                await asyncio.gather(sender, return_exceptions=True)
        finally:
            await client.close()

    async def _send_in(self, stream: int, socket: WebSocket) -> None:
        while data := await self._inbox[stream].get():
            await socket.send(b"\0" + data)

    async def _send_back(self, stream: int, socket: WebSocket, carrier: Carrier) -> None:
        """Channel 0 is data, channel 1 is an error text; each begins with the port number."""
        seen: set[int] = set()
        while (message := await socket.receive()) is not None:
            if isinstance(message, str) or not message:
                continue
            channel, payload = message[0], message[1:]
            if channel not in seen:
                seen.add(channel)
                payload = payload[2:]
            if channel == 1 and payload:
                raise OSError(payload.decode(errors="replace"))
            if payload:
                self._spdy.send(stream, payload)
                await self._flush(carrier)
