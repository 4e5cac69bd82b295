"""The TLS transport without buffers: large messages, slow readers, closing and failed handshakes."""

import asyncio
import random
import socket
import ssl
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.server import GrpcServer, Services
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import Limits
from sextant._shared.wire.selfsigned import self_signed
from sextant._shared.wire.tls import ClientTLS, ServerTLS
from tests.support.waits import until

pytestmark = pytest.mark.slow

BODY = random.Random(1).randbytes(12 << 20)


@pytest.fixture
def pair(tmp_path):
    path = tmp_path / "pair.pem"
    path.write_bytes(b"".join(self_signed(["127.0.0.1"], SystemClock().now() - 60, owner="t", valid=timedelta(1))))
    return str(path)


@asynccontextmanager
async def serving(pair, **limits):
    async def large(request):
        return Response(200, [], BODY)

    limits = Limits(keeps_tls_buffers=False, linger_seconds=60, **limits)
    server = HttpServer(large, [TCPListener(tls=ServerTLS(pair, pair))], limits)
    async with running({"server": server}):
        yield server


@pytest.mark.parametrize("size", [0, 16384 - 14, 16384, 3 << 20])
async def test_messages_of_any_size_pass_both_ways(pair, size):
    services = Services()
    services.unary("/test.Echo/Echo", lambda request, call: request)
    server = GrpcServer(services, [TCPListener(tls=ServerTLS(pair, pair))], Limits(keeps_tls_buffers=False))
    async with running({"server": server}):
        channel = GrpcChannel(f"127.0.0.1:{server.addresses[0][1]}", ClientTLS(ca_file=pair))
        answers = await asyncio.gather(*(channel.unary("/test.Echo/Echo", BODY[at : at + size]) for at in range(4)))
        await channel.close()
    assert answers == [BODY[at : at + size] for at in range(4)]


async def test_a_slow_reader_gets_everything_and_then_an_orderly_close(pair):
    def fetch(address):
        context = ssl.create_default_context(cafile=pair)
        with socket.socket() as plain:
            plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
            plain.connect(address)
            with context.wrap_socket(plain, server_hostname="127.0.0.1", suppress_ragged_eofs=False) as sock:
                sock.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
                return b"".join(iter(lambda: sock.recv(5000), b""))

    async with serving(pair) as server:
        assert (await asyncio.to_thread(fetch, server.addresses[0])).partition(b"\r\n\r\n")[2] == BODY


async def test_a_reader_that_leaves_halfway_frees_its_connection(pair):
    async with serving(pair, connections=1) as server:
        for _ in range(2):
            reader, writer = await asyncio.open_connection(
                *server.addresses[0], ssl=ssl.create_default_context(cafile=pair)
            )
            writer.write(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert await reader.readline() == b"HTTP/1.1 200 OK\r\n"
            writer.transport.abort()
            await until(lambda: not server._state.connections)


@pytest.mark.parametrize("opening", [b"", b"GET / HTTP/1.1\r\n\r\n"])
async def test_a_peer_that_does_not_complete_the_handshake_is_dropped(pair, opening):
    async with serving(pair, handshake_seconds=0.05) as server:
        _, writer = await asyncio.open_connection(*server.addresses[0])
        writer.write(opening)
        await until(lambda: server.stats.handshake_failures == 1)
        writer.transport.abort()
