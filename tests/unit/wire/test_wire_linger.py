"""A refusal reaches a client that reads only after it has sent its whole body, as urllib and requests do."""

import asyncio
import contextlib
import socket

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from tests.support.waits import becomes

PIECE, PIECES = b"x" * 1_000_000, 8
HEAD = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % (len(PIECE) * PIECES)


@contextlib.asynccontextmanager
async def refused_upload():
    """Yield the server's clock, a function that sends and waits until the server has read, and one that receives."""

    async def refuse(_request):
        return Response(403)

    async def send(data):
        await loop.sock_sendall(client, data)
        for _ in range(20):
            await clock.sleep(0)

    clock, loop = VirtualClock(), asyncio.get_running_loop()
    server = HttpServer(refuse, [TCPListener()], clock=clock, guard=None)
    async with running({"server": server}):
        with socket.create_connection(server.addresses[0]) as client:
            client.setblocking(False)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await send(HEAD + PIECE)
            await becomes(lambda: server.stats.requests)
            yield clock, send, lambda: loop.sock_recv(client, 1000)


@pytest.mark.parametrize("delay", ["slow link", "busy event loop"])
async def test_an_upload_that_takes_seconds_is_not_reset(delay):
    async with refused_upload() as (clock, send, receive):
        for _ in range(PIECES - 1):
            if delay == "busy event loop":  # time passes, and then the overdue timer fires once
                clock._elapsed += 3
            await clock.advance(0.5 if delay == "slow link" else 0)
            await send(PIECE)
        assert (await receive()).startswith(b"HTTP/1.1 403 ")


@pytest.mark.parametrize(("pause", "pieces"), [(2, 3), (0.5, 70)], ids=["silent", "endless"])
async def test_a_refused_client_cannot_keep_its_connection(pause, pieces):
    async def trickle():
        for _ in range(pieces):
            await clock.advance(pause)
            await send(b"x")

    async with refused_upload() as (clock, send, _):
        with pytest.raises(ConnectionError):
            await trickle()
