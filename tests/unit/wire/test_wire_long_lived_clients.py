"""Clients that keep a connection for months: it must follow renewals, and no stream may hold up the others."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ClientTLS

pytestmark = pytest.mark.slow

LARGE = bytes(5 << 18)


async def handler(request):
    identity = request.peer.identity
    return Response(200, [("x-user", identity.common_name if identity else "")], LARGE * (request.path == "/large"))


async def serve(stack, authority):
    server = HttpServer(handler, [TCPListener(tls=authority.server_tls())])
    await server.start(await stack.enter_async_context(StandaloneHost("http")))
    stack.push_async_callback(server.stop)
    return server, f"https://127.0.0.1:{server.addresses[0][1]}"


@pytest.mark.parametrize("http2", [False, "auto"])
async def test_new_requests_use_a_renewed_certificate_while_open_ones_finish(authority, http2):
    authority.write_server("user", "old")
    files, clock = authority.server_tls("user"), VirtualClock()
    tls = ClientTLS(ca_file=authority.ca_file, cert_file=files.cert_file, key_file=files.key_file)
    async with AsyncExitStack() as stack:
        server, url = await serve(stack, authority)
        client = HttpClient(url, tls, http2=http2, clock=clock)
        stack.push_async_callback(client.close)

        async def user_later():
            await clock.advance(11)
            return (await client.request("GET", "/")).headers.get("x-user")

        assert [await user_later(), await user_later(), server.stats.accepted] == ["old", "old", 1]
        stream, size = await client.stream("GET", "/large"), 0
        authority.write_server("user", "renewed")
        assert await user_later() == "renewed"
        while piece := await stream.read():
            size += len(piece)
        assert [size, await user_later(), server.stats.accepted] == [len(LARGE), "renewed", 2]


async def test_unread_streams_of_an_api_client_do_not_hold_up_others(authority):
    async with AsyncExitStack() as stack, asyncio.timeout(20):
        _, url = await serve(stack, authority)
        client = connect(ClientConfig(url, ca_data=authority.cert), multiplexes=True).transport
        stack.push_async_callback(client.close)
        for _ in range(20):
            await client.stream("GET", "/large")
        assert (await client.request("GET", "/large")).body == LARGE
