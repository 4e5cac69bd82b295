"""exec and attach for clients without WebSockets (kubectl up to 1.30): SPDY streams joined to the runtime's WebSocket.

The client opens one stream per direction and one for the outcome; each is one channel of the runtime's side.
Upstream counterpart: kubelet's ``remotecommand`` handlers, protocol version 4.
"""

import asyncio
import logging
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

import orjson

from sextant.node.kubeletapi.portforward import Carrier
from sextant.wire.http.messages import TransportError, UpgradeRefusedError, WebSocket
from sextant.wire.http.spdy import DataReceived, Event, GoneAway, SpdyError, SpdyServer, StreamOpened, StreamReset

COMMAND_PROTOCOL = "v4.channel.k8s.io"
MAX_PENDING = 256
# How long a client may take to open the streams it asked for.
STREAMS_SECONDS = 30.0

_CHANNELS = {"stdin": 0, "stdout": 1, "stderr": 2, "error": 3, "resize": 4}
_CLOSE_STDIN = b"\xff\x00"
_GONE = -1

logger = logging.getLogger("sextant.node.spdycommand")


class SpdyCommand:
    """One command of one client. ``wanted`` names the streams that it announced, without the one for the outcome."""

    def __init__(self, wanted: set[str], connect: Callable[[], AbstractAsyncContextManager[WebSocket]]) -> None:
        self._wanted = {"error", *wanted}
        self._connect = connect
        self._spdy = SpdyServer()
        self._streams: dict[str, int] = {}
        self._complete = asyncio.Event()
        # (channel, data): what the client sent; empty data is the end of that stream
        self._inbox: asyncio.Queue[tuple[int, bytes]] = asyncio.Queue(MAX_PENDING)

    async def run(self, carrier: Carrier) -> None:
        """Serve until the command ends or the client goes."""
        try:
            async with asyncio.TaskGroup() as group:
                reading = group.create_task(self._read(carrier))
                await self._serve(carrier)
                reading.cancel()
        finally:
            await carrier.close()

    async def _read(self, carrier: Carrier) -> None:
        try:
            while data := await carrier.receive():
                for event in self._spdy.receive(data):
                    await self._on_event(event)
                await self._flush(carrier)
        except SpdyError as error:
            logger.info("a client broke the protocol: %s", error)
        self._complete.set()
        await self._inbox.put((_GONE, b""))

    async def _on_event(self, event: Event) -> None:
        match event:
            case StreamOpened(stream, headers):
                self._spdy.reply(stream)
                self._streams[headers.get("streamtype", "")] = stream
                if self._wanted <= self._streams.keys():
                    self._complete.set()
            case DataReceived(stream, data, is_ended):
                if data:
                    await self._inbox.put((self._channel(stream), data))
                if is_ended:
                    await self._inbox.put((self._channel(stream), b""))
            case StreamReset(stream):
                await self._inbox.put((self._channel(stream), b""))
            case GoneAway():
                await self._inbox.put((_GONE, b""))

    def _channel(self, stream: int) -> int:
        name = next((name for name, found in self._streams.items() if found == stream), "")
        return _CHANNELS.get(name, _CHANNELS["error"])

    async def _serve(self, carrier: Carrier) -> None:
        async with asyncio.timeout(STREAMS_SECONDS):
            await self._complete.wait()
        if not self._wanted <= self._streams.keys():
            return
        try:
            async with self._connect() as socket:
                await self._join(socket, carrier)
        except (TransportError, UpgradeRefusedError, OSError) as error:
            failure = {
                "metadata": {},
                "status": "Failure",
                "message": str(error),
                "reason": "InternalError",
                "code": 500,
            }
            self._spdy.send(self._streams["error"], orjson.dumps(failure))
        for stream in self._streams.values():
            self._spdy.send(stream, b"", end=True)
        await self._flush(carrier)

    async def _join(self, socket: WebSocket, carrier: Carrier) -> None:
        sending = asyncio.ensure_future(self._send_in(socket))
        try:
            while (message := await socket.receive()) is not None:
                await self._send_back(message, carrier)
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)

    async def _send_in(self, socket: WebSocket) -> None:
        while True:
            channel, data = await self._inbox.get()
            if channel == _GONE:
                await socket.close()
                return
            if data and channel in {_CHANNELS["stdin"], _CHANNELS["resize"]}:
                await socket.send(bytes([channel]) + data)
            elif not data and channel == _CHANNELS["stdin"]:
                await socket.send(_CLOSE_STDIN)

    async def _send_back(self, message: str | bytes, carrier: Carrier) -> None:
        if isinstance(message, str) or len(message) < 2:
            return
        for name, channel in _CHANNELS.items():
            if channel == message[0] and name in self._streams:
                self._spdy.send(self._streams[name], message[1:])
        await self._flush(carrier)

    async def _flush(self, carrier: Carrier) -> None:
        if data := self._spdy.take():
            await carrier.send(data)
