"""A network that misbehaves: a proxy in front of a server that cuts, delays and swallows, at any byte."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from sextant._shared.foundation.clock import SystemClock

CLOCK = SystemClock()


class Proxy:
    """Passes bytes on to ``host:port`` while nobody says otherwise."""

    def __init__(self, target: str) -> None:
        host, _, port = target.rpartition(":")
        self._target = host, int(port)
        self._writers: set[asyncio.StreamWriter] = set()
        self._forgotten: set[asyncio.StreamWriter] = set()
        self._is_open = asyncio.Event()
        self._is_open.set()
        self.address = ""
        self.connections = 0
        self.delay_seconds = 0.0
        self.is_refusing = False
        self.left: int | None = None
        """Bytes from the server that still pass before every connection is cut, in the middle of whatever it is."""

    def cut(self) -> None:
        """End every connection without a goodbye."""
        for writer in list(self._writers):
            writer.transport.abort()

    def swallow(self) -> None:
        """Pass nothing on, and keep every connection open."""
        self._is_open.clear()

    def forget(self) -> None:
        """Pass nothing more on the present connections, and keep them open. New ones work."""
        self._forgotten |= self._writers

    def pass_on(self) -> None:
        self._is_open.set()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        if self.is_refusing:
            writer.transport.abort()
            return
        try:
            there, back = await asyncio.open_connection(*self._target)
        except OSError:
            writer.transport.abort()
            return
        self._writers |= {writer, back}
        await asyncio.gather(self._pass(reader, back, is_reply=False), self._pass(there, writer, is_reply=True))
        self._writers -= {writer, back}

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, is_reply: bool) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                if writer in self._forgotten:
                    continue
                await self._is_open.wait()
                await CLOCK.sleep(self.delay_seconds)
                if is_reply and self.left is not None:
                    data, self.left = data[: self.left], self.left - len(data)
                writer.write(data)
                if self.left is not None and self.left <= 0:
                    await writer.drain()
                    self.left = None
                    self.cut()
        writer.close()


@contextlib.asynccontextmanager
async def proxy_to(target: str) -> AsyncIterator[Proxy]:
    proxy = Proxy(target)
    server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0)
    async with server:
        proxy.address = "{}:{}".format(*server.sockets[0].getsockname())
        yield proxy
        proxy.pass_on()
        proxy.cut()
