"""The way of pods to the API server."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.kubernetes.node.net.forwarder import PortForwarder


@pytest.fixture
async def port() -> AsyncIterator[int]:
    """A forwarder to a server that says every line again."""

    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while line := await reader.readline():
            writer.write(line)
        writer.close()

    server = await asyncio.start_server(echo, "127.0.0.1", 0)
    async with StandaloneHost("forwarder", SystemClock()) as host:
        made = PortForwarder("0.0.0.0", 0, *server.sockets[0].getsockname()[:2], per_peer=3)
        await made.start(host)
        yield made.port
        await made.stop()
    server.close()


class Visitor:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def at(cls, port: int, source: str) -> Visitor:
        return cls(*await asyncio.open_connection("127.0.0.1", port, local_addr=(source, 0)))

    async def is_served(self) -> bool:
        with contextlib.suppress(ConnectionError):
            self.writer.write(b"hello\n")
            async with asyncio.timeout(5):
                return await self.reader.readline() == b"hello\n"
        return False


async def test_one_peer_does_not_take_all_connections(port: int):
    """One pod could keep all others, and what runs in them, from the API server."""
    greedy = [await Visitor.at(port, "127.0.0.5") for _ in range(3)]
    assert [await one.is_served() for one in greedy] == [True, True, True]
    refused = await Visitor.at(port, "127.0.0.5")
    assert not await refused.is_served()
    other = await Visitor.at(port, "127.0.0.6")
    assert await other.is_served()
    greedy[0].writer.close()
    clock, again = SystemClock(), False
    deadline = clock.monotonic() + 40
    while not again:
        assert clock.monotonic() < deadline
        fresh = await Visitor.at(port, "127.0.0.5")
        again = await fresh.is_served()
        fresh.writer.close()
    for one in (*greedy, refused, other):
        one.writer.close()
