"""A long reply is produced as fast as it is read, and a broken one never looks whole."""

import asyncio
import socket

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc import GrpcServer, Services, frame
from sextant._shared.wire.grpc.calls import LongReply
from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from tests.support.h2_text import frame_of
from tests.support.waits import until


async def test_a_long_grpc_reply_waits_for_its_reader_and_ends_with_it():
    chunks, tasks = iter([bytes(200_000)] * 100), []

    async def handler(request, call):
        tasks.append(asyncio.current_task())
        return LongReply(100 * 200_000, chunks)

    services = Services()
    services.unary("/t.T/Long", handler)
    server = GrpcServer(services, [TCPListener("127.0.0.1", 0)])
    async with running({"server": server}):
        reader, writer = await asyncio.open_connection(*server.addresses[0])
        head = ":method=POST :scheme=http :path=/t.T/Long :authority=localhost content-type=application/grpc"
        writer.write(frames.PREFACE + frame_of("SETTINGS") + frame_of(f"HEADERS 1 end_headers | {head}"))
        writer.write(frames.HEAD.pack(5 << 8 | frames.DATA, frames.END_STREAM, 1) + frame(b""))
        await reader.readexactly(frames.DEFAULT_WINDOW)
        for _ in range(100):
            await SystemClock().sleep(0)
        writer.transport.abort()
        await until(tasks[0].done)
    assert len(list(chunks)) == 99


async def test_a_broken_reply_to_an_http10_client_ends_with_a_reset():
    async def body():
        yield b"half"
        raise OSError("the rest is lost")

    async def handler(request):
        return Response(200, [], body())

    server = HttpServer(handler, [TCPListener("127.0.0.1", 0)])
    async with running({"server": server}):
        with pytest.raises(ConnectionResetError):
            await asyncio.to_thread(read_to_the_end, server.addresses[0])


def read_to_the_end(address):
    with socket.create_connection(address) as client, client.makefile("rb") as reply:
        client.sendall(b"GET / HTTP/1.0\r\nHost: localhost\r\n\r\n")
        return reply.read()
