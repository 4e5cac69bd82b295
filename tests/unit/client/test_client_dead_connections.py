"""A relay forgets its connections without a reset, while new ones work."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client.cache.real_fifo import RealFIFO
from sextant._shared.kube.client.cache.reflector import Reflector
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.resources import PODS
from sextant._shared.wire.http.messages import Response, StreamingResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from tests.support.faulty_network import proxy_to
from tests.support.waits import delivered

pytestmark = pytest.mark.slow


async def answer(request):
    if request.path == "/stream":
        return StreamingResponse(lambda _stream: None)
    return Response(200, [], b"{}")


@pytest.fixture
async def relayed(clock):
    """A client with four idle connections, and their relay."""
    async with AsyncExitStack() as stack:
        server = HttpServer(answer, [TCPListener()])
        await server.start(await stack.enter_async_context(StandaloneHost("http")))
        stack.push_async_callback(server.stop)
        relay = await stack.enter_async_context(proxy_to(f"127.0.0.1:{server.addresses[0][1]}"))
        client = await stack.enter_async_context(connect(ClientConfig(f"http://{relay.address}"), clock=clock))
        await asyncio.gather(*(client.call("GET", "/") for _ in range(4)))
        assert relay.connections == 4
        yield client, relay


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_only_one_call_fails(relayed, clock, method):
    client, relay = relayed
    relay.forget()
    call = asyncio.create_task(client.call(method, "/version"))
    await delivered()
    await clock.advance(75)
    with pytest.raises(TimeoutError, match=f"{method} http://{relay.address}/version: no answer within 75 s"):
        await call
    assert await asyncio.wait_for(client.call(method, "/version"), 20) == {}


async def test_a_stream_that_is_given_up_as_silent_takes_the_idle_connections_along(relayed, clock):
    client, relay = relayed
    stream = await client.stream("GET", "/stream")
    relay.forget()
    reading = asyncio.create_task(stream.read())
    await clock.advance(50)
    reading.cancel()
    await asyncio.wait([reading])
    await stream.close()
    assert await asyncio.wait_for(client.call("GET", "/version"), 20) == {}


async def test_a_silent_watch_is_renewed_within_a_minute(transport, client, clock, script):
    assert connect(ClientConfig("http://localhost")).needs_short_watches
    listing = transport.stream_answer(script.bookmark(7, initial_end=True))
    dead = transport.stream_answer()
    transport.stream_answer()
    reflector = Reflector(replace(client, needs_short_watches=True), PODS, RealFIFO())
    task = asyncio.create_task(reflector.run())
    await clock.advance(51)
    await clock.advance(0)
    assert (listing.is_closed, reflector.last_error) == (True, "")  # no bookmark was due
    assert int(transport.query(0)["timeoutSeconds"]) >= 300
    assert int(transport.query(1)["timeoutSeconds"]) <= 40
    for _ in range(55):
        await clock.advance(1)
    assert dead.is_closed
    assert "silent for 50 s" in reflector.last_error
    assert transport.query(2)["resourceVersion"] == "7"
    task.cancel()
    await asyncio.wait([task])
