"""Exec and attach over SPDY (remote command protocol v4): one stream per direction, and one for the exit status."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable

from sextant._shared.cri.spdy_transports import COMMAND_PROTOCOL, SpdyTransport
from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.wire.http.messages import WebSocket
from sextant._shared.wire.http.spdy import (
    DataReceived,
    Event,
    GoneAway,
    SpdyError,
    SpdyServer,
    StreamOpened,
    StreamReset,
)
from sextant._shared.wire.limits import SESSION_PATIENCE_SECONDS

MAX_PENDING = 256
STREAMS_SECONDS = 30.0
"""How long a client may take to open the streams it asked for."""
_CHANNELS = {"stdin": 0, "stdout": 1, "stderr": 2, "error": 3, "resize": 4}
_CLOSE_STDIN = b"\xff\x00"

logger = logging.getLogger("sextant.runtime.streaming")


class SpdyCommand:
    """Adapts a client's SPDY streams to the ``WebSocket`` interface, with a channel prefix on each message."""

    subprotocol = COMMAND_PROTOCOL

    def __init__(self, wanted: set[str], carrier: SpdyTransport, clock: Clock) -> None:
        self._wanted = {_CHANNELS[name] for name in ("error", *wanted)}
        self._carrier = carrier
        self._clock = clock
        self._spdy = SpdyServer()
        self._streams: dict[int, int] = {}  # by channel
        self._complete = asyncio.Event()
        self._sending = asyncio.Lock()
        self._inbox: asyncio.Queue[bytes | None] = asyncio.Queue(MAX_PENDING)

    async def run(self, serve: Callable[[WebSocket], Awaitable[None]]) -> None:
        """Run the SPDY session, calling the exec or attach handler ``serve`` once the client has opened its streams."""
        try:
            async with asyncio.TaskGroup() as group:
                reading = group.create_task(self._read())
                with contextlib.suppress(TimeoutError):
                    async with timeout(self._clock, STREAMS_SECONDS):
                        await self._complete.wait()
                if self._wanted <= self._streams.keys():
                    await serve(self)
                    # Only the client knows when it has read everything, so it closes first.
                    discarding = group.create_task(self._discard_input())
                    await asyncio.wait([reading], timeout=SESSION_PATIENCE_SECONDS)
                    discarding.cancel()
                reading.cancel()
        finally:
            await self._carrier.close()

    async def _discard_input(self) -> None:
        while True:
            await self._inbox.get()

    async def receive(self) -> bytes | None:
        return await self._inbox.get()

    async def send(self, message: bytes | str) -> None:
        data = message.encode() if isinstance(message, str) else message
        if data[0] in self._streams:
            self._spdy.send(self._streams[data[0]], data[1:])
            await self._flush()

    async def close(self, code: int = 1000, reason: str = "") -> None:
        del code, reason
        for stream in self._streams.values():
            self._spdy.send(stream, b"", end=True)
        await self._flush()

    async def _read(self) -> None:
        try:
            while data := await self._carrier.receive():
                for event in self._spdy.receive(data):
                    await self._on_event(event)
                await self._flush()
        except SpdyError as error:
            logger.info("a client broke the protocol: %s", error)
        self._complete.set()
        await self._inbox.put(None)

    async def _on_event(self, event: Event) -> None:
        stdin, resize = (self._streams.get(_CHANNELS[name]) for name in ("stdin", "resize"))
        match event:
            case StreamOpened(stream, headers):
                self._spdy.reply(stream)
                self._streams[_CHANNELS.get(headers.get("streamtype", ""), -1)] = stream
                if self._wanted <= self._streams.keys():
                    self._complete.set()
            case DataReceived(stream, data, is_ended) if stream == stdin:
                await self._inbox.put(bytes([_CHANNELS["stdin"]]) + data)
                if is_ended:
                    await self._inbox.put(_CLOSE_STDIN)
            case DataReceived(stream, data) if stream == resize:
                for size in data.splitlines():
                    await self._inbox.put(bytes([_CHANNELS["resize"]]) + size)
            case StreamReset(stream) if stream == stdin:
                await self._inbox.put(_CLOSE_STDIN)
            case GoneAway():
                await self._inbox.put(None)

    async def _flush(self) -> None:
        async with self._sending:
            if data := self._spdy.take():
                await self._carrier.send(data)
