"""A reply whose body is late, as the followed log of a silent container is."""

import asyncio

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener


@pytest.mark.parametrize("http2", [False, True])
async def test_the_head_arrives_before_the_first_piece(http2):
    head_seen = asyncio.Event()

    async def pieces():
        await head_seen.wait()
        yield b"late"

    async def handler(request):
        return Response(200, [], pieces())

    server = HttpServer(handler, [TCPListener()], guard=None)
    async with running({"server": server}):
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}", http2=http2)
        stream = await client.stream("GET", "/", timeout_seconds=30)
        head_seen.set()
        assert await stream.read() == b"late"
        await client.close()
