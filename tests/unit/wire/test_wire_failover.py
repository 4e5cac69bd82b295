"""One transport over several servers: the next is asked only for what the one before cannot have seen."""

import asyncio

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.failover import FailoverTransport
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._tools.testkit.ports import free_port
from tests.support.stalls import ignoring_stalls


async def start(host, name, port=0):
    async def handler(request):
        if request.path == "/wait":
            await asyncio.Event().wait()
        return Response(200, [], name.encode())

    server = HttpServer(handler, [TCPListener(port=port)])
    await server.start(host)
    return server


async def test_the_next_server_takes_over_and_keeps_serving():
    async with StandaloneHost("http") as host:
        first, second = await start(host, "first"), await start(host, "second")
        ports = [server.addresses[0][1] for server in (first, second)]
        client = FailoverTransport([HttpClient(f"http://127.0.0.1:{port}") for port in ports])
        assert (await client.request("GET", "/")).body == b"first"
        await first.stop()
        assert (await client.request("POST", "/", body=b"x")).body == b"second"
        first = await start(host, "first", ports[0])
        assert (await client.request("GET", "/")).body == b"second", "it stays where it is served"
        stream = await client.stream("GET", "/")
        assert await stream.read() == b"second"
        await client.close()
        await first.stop()
        await second.stop()


async def test_what_a_server_may_have_seen_is_not_sent_to_another():
    async def hang_up(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.close()

    async with StandaloneHost("http") as host:
        broken = await asyncio.start_server(hang_up, "127.0.0.1", 0)
        good = await start(host, "good")
        ports = (broken.sockets[0].getsockname()[1], good.addresses[0][1])
        client = FailoverTransport([HttpClient(f"http://127.0.0.1:{port}") for port in ports])
        with pytest.raises(TransportError) as error:
            await client.request("POST", "/", body=b"x")
        assert error.value.sent
        assert good.stats.requests == 0
        await client.close()
        broken.close()
        await good.stop()


@ignoring_stalls
async def test_no_server_and_no_answer():
    with pytest.raises(ValueError, match="at least one"):
        FailoverTransport([])
    client = FailoverTransport([HttpClient(f"http://127.0.0.1:{free_port()}") for _ in range(2)])
    with pytest.raises(TransportError) as error:
        await client.request("GET", "/")
    assert not error.value.sent
    await client.close()
    async with StandaloneHost("http") as host:
        server = await start(host, "slow")
        client = FailoverTransport([HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}")])
        with pytest.raises(TimeoutError):
            await client.request("GET", "/wait", timeout_seconds=0.1)
        await client.close()
        await server.stop()
