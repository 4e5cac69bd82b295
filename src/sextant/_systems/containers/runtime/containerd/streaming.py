"""The Streaming service. A client opens a stream under an id, and then names it in a transfer.

Streams carry archives, progress and credentials. Bytes flow only as far as their receiver's window updates allow.
"""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from typing import Any

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.runtime.containerd.protocol import Call, pack, unpack
from sextant._systems.containers.runtime.errors import AlreadyExistsError, NotFoundError, UnavailableError

TYPES = "containerd.types.transfer."
_WINDOW_BYTES = 1 << 20


class ClientStream:
    """The runtime's end of a stream. Messages are named by their type in containerd's package ``transfer``."""

    def __init__(self, incoming: AsyncIterator[JSONObject]) -> None:
        self._incoming = incoming
        self._window = 0
        self.outgoing: asyncio.Queue[JSONObject | None] = asyncio.Queue()
        self.ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def send(self, type_: str, message: JSONMapping) -> None:
        if not self.ended.done():
            self.outgoing.put_nowait(pack(TYPES + type_, message))

    async def receive(self, type_: str) -> JSONObject | None:
        """Return the next message, or None if the client has sent its last."""
        packed = await self._while_open(anext(self._incoming, None))
        return None if packed is None else unpack(packed, TYPES + type_)

    async def read(self) -> AsyncIterator[bytes]:
        window = 0
        while True:
            if window < _WINDOW_BYTES:
                self.send("WindowUpdate", {"update": _WINDOW_BYTES})
                window += _WINDOW_BYTES
            if (message := await self.receive("Data")) is None:
                return
            window -= len(message["data"])
            yield message["data"]

    async def write(self, data: bytes) -> None:
        while data:
            while self._window <= 0:
                if (message := await self.receive("WindowUpdate")) is None:
                    raise UnavailableError("the client has closed its stream")
                self._window += message["update"]
            piece, data = data[: self._window], data[self._window :]
            self._window -= len(piece)
            self.send("Data", {"data": piece})
            await self._while_open(self.outgoing.join())

    async def _while_open[T](self, work: Awaitable[T]) -> T:
        task = asyncio.ensure_future(work)
        either: list[asyncio.Future[Any]] = [task, self.ended]
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
            if not task.done():
                raise UnavailableError("the client has closed its stream")
            return task.result()
        finally:
            task.cancel()


class Streaming:
    """containerd's Streaming service."""

    def __init__(self) -> None:
        self._streams: dict[tuple[str, str], ClientStream] = {}

    @asynccontextmanager
    async def take(self, call: Call, id_: str) -> AsyncIterator[ClientStream]:
        """Use a stream, and end it afterwards. On success, wait until all that was sent is on its way."""
        stream = self._streams.pop((call.namespace, id_), None)
        if stream is None:
            raise NotFoundError(f"stream {quote(id_)}")
        try:
            yield stream
        finally:
            stream.outgoing.put_nowait(None)
        await asyncio.wait([stream.ended])

    async def Stream(self, requests: AsyncIterator[JSONObject], call: Call) -> AsyncGenerator[JSONObject]:
        packed = await anext(requests, None)
        first = unpack(packed or {}, "containerd.services.streaming.v1.StreamInit")
        key = (call.namespace, first["id"])
        if key in self._streams:
            raise AlreadyExistsError(f"stream {quote(first['id'])}")
        self._streams[key] = stream = ClientStream(requests)
        try:
            yield pack("google.protobuf.Empty", {})
            while (message := await stream.outgoing.get()) is not None:
                yield message
                stream.outgoing.task_done()
        finally:
            stream.ended.set_result(None)
            if self._streams.get(key) is stream:
                del self._streams[key]
